/** Two scenarios in which members crash at a critical moment. */
import type { Random } from '../../src/shared/base/random.ts'
import { snapshotIndexes } from '../../src/manager/raft/log/index.ts'
import type { SimCluster } from './cluster.ts'

/** Long enough for clients to write more entries than the leader keeps for slow followers. */
const LEFT_BEHIND_MS = 60_000
const SNAPSHOT_MS = 10_000
const RECOVERY_MS = 30_000

/**
 * Crashes a lagging follower after it has stored a snapshot, but before its log knows of it. Crashes it again after
 * further writes. Returns false if that moment never came.
 */
export async function endInSnapshot(
  cluster: SimCluster,
  random: Random,
  raftId: number,
  restart: () => Promise<void>,
): Promise<boolean> {
  const { clock } = cluster
  const lastIndex = cluster.driver(raftId).core.log.lastIndex
  cluster.crash(raftId, false)
  const isLeftBehind = await clock.runUntil(
    () => (cluster.leader()?.driver.core.log.offset ?? 0) > lastIndex,
    LEFT_BEHIND_MS,
  )
  await restart()
  const node = cluster.nodes.get(raftId)
  if (!isLeftBehind || node?.alive !== true) return false
  const isUnknown = (): boolean => (snapshotIndexes(node.disk.names()).at(-1)?.index ?? 0) > node.driver.core.log.offset
  if (!(await clock.runUntil(isUnknown, SNAPSHOT_MS))) return false
  cluster.crash(raftId, random.below(2) === 0)
  await restart()
  await clock.run(500 + random.below(3000))
  cluster.crash(raftId, random.below(2) === 0)
  await restart()
  return true
}

/**
 * Cuts the power of all members and recovers one as a new group. The others then return as a majority of the old group.
 * All members must agree before the call, and clients must have stopped. Returns the violations.
 */
export async function recoverFromOne(cluster: SimCluster, random: Random): Promise<readonly string[]> {
  const { clock } = cluster
  const members =
    cluster
      .leader()
      ?.driver.status()
      .members.filter(({ voter, raftId }) => voter && cluster.nodes.get(raftId)?.alive === true) ?? []
  const survivor = members[random.below(Math.max(1, members.length))]
  if (survivor === undefined) return []
  const kept = [...(cluster.nodes.get(survivor.raftId)?.machine.values ?? [])]
  for (const node of cluster.alive()) cluster.crash(node.member.raftId, true)
  const recovered = await cluster.recover(survivor.raftId)
  if (!(await clock.runUntil(() => recovered.driver.status().leaderReady, RECOVERY_MS)))
    return [`member ${survivor.raftId} does not lead the group that it was made`]
  const others = members.filter(({ raftId }) => raftId !== survivor.raftId)
  for (const { raftId } of others) {
    await clock.run(random.below(1500))
    await cluster.restart(raftId)
  }
  const later = Array.from({ length: 5 }, (_, at) => `after the recovery ${at}`)
  for (const value of later)
    await cluster.settle(recovered.driver.propose(new TextEncoder().encode(value)), RECOVERY_MS)
  const unaware = (): readonly number[] =>
    others.map(({ raftId }) => raftId).filter((raftId) => cluster.nodes.get(raftId)?.removed !== true)
  const found: string[] = []
  if (!(await clock.runUntil(() => unaware().length === 0, RECOVERY_MS)))
    found.push(`members ${unaware().join(', ')} do not know that the group was recovered without them`)
  const expected = [...kept, ...later]
  const { values } = recovered.machine
  if (values.length !== expected.length || values.some((value, at) => value !== expected[at]))
    found.push('the recovered group holds something else than what was there and what it was given')
  return found
}
