/** Recovers a cluster that has lost its managers, from the data of one manager or from a backup. */
import { NodeAvailability } from '../../proto/gen/objects.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import type { Random } from '../../src/shared/base/random.ts'
import { openBackup, sealBackup, writeRestoredSnapshot } from '../../src/manager/backup/state/index.ts'
import { newFirstNode } from '../../src/manager/membership/index.ts'
import { KEY, SimManager, type ManagerOverrides } from './cluster-manager.ts'

export interface SimBackup {
  readonly parts: readonly Uint8Array[]
  /** The value in the backup. Member ids are never reused. */
  readonly nextRaftId: number
}

/** Simulates `essaim swarm snapshot`. The backup has all writes that were acknowledged before the call. */
export async function takeBackup({ manager, driver }: SimManager, random: Random): Promise<SimBackup> {
  if (manager === undefined || driver === undefined) throw new Error('this manager never ran')
  await driver.readIndex()
  const nextRaftId = manager.store.view((view) => view.cluster()?.nextRaftId ?? 0)
  const { index, chunks } = manager.store.snapshot()
  const parts: Uint8Array[] = []
  for await (const part of sealBackup(
    KEY,
    random,
    { clusterId: 'c1', createdAtMs: 0, index, featureLevel: FEATURE_LEVEL },
    chunks,
  ))
    parts.push(part)
  return { parts, nextRaftId }
}

/** Simulates `essaim swarm restore` on a new machine with the address of `lost`. */
export async function restoreFrom(
  backup: SimBackup,
  around: ManagerOverrides,
  lost: SimManager,
  nowMs: number,
): Promise<SimManager> {
  const { address, raftPort } = lost.member
  const member = { raftId: backup.nextRaftId, nodeId: 'restored', address, raftPort }
  const manager = new SimManager(around, member)
  const opened = await openBackup(
    KEY,
    (async function* () {
      yield* backup.parts
    })(),
  )
  await writeRestoredSnapshot(around, { disk: manager.disk.mount(), key: KEY, self: member }, opened)
  manager.recoveredAtMs = nowMs
  const firstNode = newFirstNode({
    nodeId: member.nodeId,
    certificatePem: '',
    raftId: member.raftId,
    address,
    availability: NodeAvailability.DRAIN,
  })
  await manager.start({ mode: 'force-new-cluster' }, { firstNode })
  return manager
}

/** Simulates `swarm init --force-new-cluster` on a stopped manager. */
export async function recoverFrom(survivor: SimManager, nowMs: number): Promise<void> {
  survivor.recoveredAtMs = nowMs
  await survivor.start({ mode: 'force-new-cluster' })
}
