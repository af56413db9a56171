import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { message } from '../../../../src/manager/raft/core/index.ts'
import { SimCluster, memberNumber } from '../../../sim/cluster.ts'

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)

test('a bootstrapped node elects itself, applies a proposal, and has it again after a power cut', async () => {
  const cluster = new SimCluster({ seed: 1 })
  await cluster.form(1)
  const first = await cluster.settle(cluster.driver(1).propose(bytes('a')), 1000)
  await cluster.settle(cluster.driver(1).propose(bytes('b')), 1000)
  assert.ok(first.index > 2)
  cluster.crash(1, true)
  const again = await cluster.restart(1)
  await cluster.clock.runUntil(() => cluster.leader() !== undefined, 5000)
  assert.deepEqual(again.machine.values, ['a', 'b'])
})

test('a node that is stopped while it starts does not run afterwards', async () => {
  const cluster = new SimCluster({ seed: 1 })
  await cluster.form(1)
  cluster.crash(1, false)
  const starting = cluster.restart(1)
  await cluster.driver(1).stop()
  await assert.rejects(starting, (error) => hasCode(error, 'raft-stopped'))
  await cluster.clock.run(5000)
  assert.equal(cluster.driver(1).status().role, 'follower')
})

test('three nodes form a cluster and all apply what the leader is given', async () => {
  const cluster = new SimCluster({ seed: 2 })
  await cluster.form(3)
  await cluster.settle(cluster.driver(1).propose(bytes('x')), 1000)
  await cluster.clock.run(500)
  for (const node of cluster.nodes.values()) assert.deepEqual(node.machine.values, ['x'])
  assert.deepEqual(
    cluster
      .driver(3)
      .status()
      .members.map((member) => [member.raftId, member.voter, member.leader]),
    [
      [1, true, true],
      [2, true, false],
      [3, true, false],
    ],
  )
})

test('a follower refuses a proposal and names the leader', async () => {
  const cluster = new SimCluster({ seed: 3 })
  await cluster.form(3)
  await cluster.clock.run(500)
  await assert.rejects(cluster.driver(2).propose(bytes('x')), (error) => {
    assert.ok(hasCode(error, 'not-leader'))
    assert.deepEqual(error.facts, { leaderRaftId: 1, leaderAddress: memberNumber(1).address })
    return true
  })
})

test('after the leader dies another leads, keeps what was acknowledged, and the dead one catches up', async () => {
  const cluster = new SimCluster({ seed: 4 })
  await cluster.form(3)
  await cluster.settle(cluster.driver(1).propose(bytes('kept')), 1000)
  cluster.crash(1, true)
  assert.ok(await cluster.clock.runUntil(() => cluster.leader() !== undefined, 3000))
  const leader = cluster.leader()
  await cluster.settle(leader?.driver.propose(bytes('next')) ?? Promise.reject(new Error('no leader')), 1000)
  const back = await cluster.restart(1)
  await cluster.clock.run(2000)
  assert.deepEqual(back.machine.values, ['kept', 'next'])
})

test('a reset connection to the leader causes an election well within the timeout', async () => {
  const cluster = new SimCluster({ seed: 5 })
  await cluster.form(3)
  await cluster.clock.run(1000)
  const before = cluster.clock.monotonicMs()
  cluster.crash(1, false)
  assert.ok(await cluster.clock.runUntil(() => cluster.leader() !== undefined, 3000))
  assert.ok(cluster.clock.monotonicMs() - before < 300, 'the election waited for the timeout')
})

/** Forms a cluster, and lets it rest for a time that depends on the seed, so that all phases of its timers occur. */
async function formResting(seed: number): Promise<SimCluster> {
  const cluster = new SimCluster({ seed })
  await cluster.form(3)
  await cluster.clock.run(1_000 + 20 * seed)
  return cluster
}

const SEEDS = Array.from({ length: 10 }, (_, seed) => seed)

test('after a reset, the followers take turns although they were asleep, so one election is enough', async () => {
  for (const seed of SEEDS) {
    const cluster = await formResting(seed)
    const { term } = cluster.driver(1).status()
    cluster.crash(1, false)
    assert.ok(await cluster.clock.runUntil(() => cluster.leader() !== undefined, 300), `seed ${seed}`)
    assert.equal(cluster.leader()?.driver.status().term, term + 1)
  }
})

test('a follower gives up a silent leader within two election timeouts, but not before the first', async () => {
  for (const seed of SEEDS) {
    const cluster = await formResting(seed)
    await cluster.settle(cluster.driver(1).propose(bytes('the last message')), 1_000)
    cluster.nodes.get(1)?.machineState.stop()
    const hasGivenUp = (): boolean => [2, 3].some((raftId) => cluster.driver(raftId).status().leader?.raftId !== 1)
    assert.equal(await cluster.clock.runUntil(hasGivenUp, 500), false, `seed ${seed}`)
    assert.equal(await cluster.clock.runUntil(hasGivenUp, 700), true, `seed ${seed}`)
  }
})

test('a pause of all members starts no election, even if the followers resume first', async () => {
  for (const seed of SEEDS) {
    const cluster = await formResting(seed)
    const leaders: (number | undefined)[] = []
    for (const raftId of [1, 2, 3]) cluster.driver(raftId).onStateChange(({ leader }) => leaders.push(leader?.raftId))
    for (const node of cluster.nodes.values()) node.machineState.stop()
    await cluster.clock.run(10_000)
    for (const raftId of [2, 3]) cluster.nodes.get(raftId)?.machineState.goOn()
    await cluster.clock.run(150)
    cluster.nodes.get(1)?.machineState.goOn()
    await cluster.clock.run(2_000)
    assert.deepEqual(
      leaders.filter((raftId) => raftId !== 1),
      [],
    )
  }
})

test('a node that was away for long is brought back by a snapshot', async () => {
  const cluster = new SimCluster({ seed: 6, tuning: { snapshotEntries: 50, keptEntries: 5 } })
  await cluster.form(3)
  cluster.crash(3, false)
  for (let n = 0; n < 300; n += 1) await cluster.settle(cluster.driver(1).propose(bytes(`v${n}`)), 1000)
  const back = await cluster.restart(3)
  await cluster.clock.run(3000)
  assert.equal(back.machine.values.length, 300)
  assert.ok(back.machine.restores > 0)
  assert.deepEqual(
    back.driver.status().members.map((member) => member.raftId),
    [1, 2, 3],
  )
})

test('a read is linearizable on a follower, and fails without a majority', async () => {
  const cluster = new SimCluster({ seed: 7 })
  await cluster.form(3)
  const { index } = await cluster.settle(cluster.driver(1).propose(bytes('x')), 1000)
  const read = await cluster.settle(cluster.driver(2).readIndex(), 1000)
  assert.ok(read >= index)
  assert.deepEqual(cluster.nodes.get(2)?.machine.values, ['x'])
  cluster.crash(2, false)
  cluster.crash(3, false)
  await assert.rejects(cluster.settle(cluster.driver(1).readIndex(), 20_000), (error) => hasCode(error, 'no-quorum'))
})

test('leadership is handed over, and back', async () => {
  const cluster = new SimCluster({ seed: 8 })
  await cluster.form(3)
  await cluster.settle(cluster.driver(1).transferLeadership(2), 2000)
  assert.equal(cluster.driver(2).status().role, 'leader')
  await cluster.clock.runUntil(() => cluster.driver(2).status().leaderReady, 1000)
  await cluster.settle(cluster.driver(2).transferLeadership(), 2000)
  assert.equal(cluster.driver(2).status().role, 'follower')
})

test('a handover responds to all writes that are under way, also those that the old leader has yet to write itself', async () => {
  const cluster = new SimCluster({
    seed: 9,
    conditions: () => [1],
    diskLatencyMs: (_random, raftId) => (raftId === 1 ? 40 : 2),
  })
  await cluster.form(3)
  await cluster.clock.run(1000)
  const old = cluster.driver(1)
  const underWay = Promise.all(Array.from({ length: 20 }, (_, at) => old.propose(bytes(`v${at}`))))
  await cluster.clock.run(1)
  const startMs = cluster.clock.monotonicMs()
  const handed = old.transferLeadership()
  await cluster.settle(underWay, 1000)
  await cluster.settle(handed, 1000)
  assert.ok(
    await cluster.clock.runUntil(() => cluster.leader()?.member.raftId !== 1 && cluster.leader() !== undefined, 1000),
  )
  await cluster.settle(cluster.leader()?.driver.propose(bytes('next')) ?? Promise.reject(new Error('no leader')), 1000)
  assert.ok(cluster.clock.monotonicMs() - startMs < 100, 'no election by timeout')
})

test('leadership is transferred to a live member, although a dead one has an equally long log', async () => {
  const cluster = new SimCluster({ seed: 8 })
  await cluster.form(3)
  await cluster.clock.run(1000)
  // No connection breaks, so only the missing heartbeats show the failure.
  cluster.nodes.get(2)?.machineState.stop()
  await cluster.clock.run(350)
  await cluster.settle(cluster.driver(1).transferLeadership(), 1000)
  assert.equal(cluster.driver(1).status().leader?.raftId, 3)
})

test('a removed member learns of it, and the rest continue', async () => {
  const cluster = new SimCluster({ seed: 9 })
  await cluster.form(3)
  await cluster.settle(cluster.driver(1).removeMember(3), 2000)
  assert.ok(await cluster.clock.runUntil(() => cluster.nodes.get(3)?.removed === true, 5000))
  await cluster.settle(cluster.driver(1).propose(bytes('two')), 1000)
  await cluster.clock.run(500)
  assert.deepEqual(cluster.nodes.get(2)?.machine.values, ['two'])
})

test('a member removed while it was away learns of it when it comes back', async () => {
  const cluster = new SimCluster({ seed: 10 })
  await cluster.form(3)
  cluster.crash(3, false)
  await cluster.settle(cluster.driver(1).removeMember(3), 2000)
  const back = await cluster.restart(3)
  assert.ok(await cluster.clock.runUntil(() => back.removed, 10_000))
})

test('a member removed while it was offline learns of it from a leader that joined later', async () => {
  const cluster = new SimCluster({ seed: 10 })
  await cluster.form(3)
  cluster.crash(3, false)
  await cluster.settle(cluster.driver(1).removeMember(3), 5000)
  await cluster.start(4, { mode: 'join', peers: [memberNumber(1)] })
  await cluster.settle(cluster.driver(1).addLearner(memberNumber(4)), 5000)
  await cluster.settle(cluster.driver(1).promote(4), 5000)
  await cluster.settle(cluster.driver(1).transferLeadership(4), 5000)
  const back = await cluster.restart(3)
  assert.ok(await cluster.clock.runUntil(() => back.removed, 10_000))
  assert.equal(cluster.leader()?.member.raftId, 4)
})

test('a removed member learns of its removal again after a start from a later snapshot', async () => {
  const cluster = new SimCluster({ seed: 10 })
  await cluster.form(3)
  await cluster.settle(cluster.driver(1).removeMember(3), 2000)
  assert.ok(await cluster.clock.runUntil(() => cluster.nodes.get(3)?.removed === true, 5000))
  await cluster.settle(cluster.driver(3).snapshotNow(), 1000)
  cluster.crash(3, false)
  const back = await cluster.restart(3)
  assert.deepEqual(
    back.driver.core.snapshot.members.map(({ raftId }) => raftId),
    [1, 2],
  )
  assert.ok(await cluster.clock.runUntil(() => back.removed, 10_000))
})

test('a voter that knows the one survivor only as a learner learns that the group was recovered without it', async () => {
  const cluster = new SimCluster({ seed: 10 })
  await cluster.form(3)
  await cluster.start(4, { mode: 'join', peers: [memberNumber(1)] })
  await cluster.settle(cluster.driver(1).addLearner(memberNumber(4)), 5000)
  // The next writes also store the commit index on the disks.
  for (const value of ['a', 'b', 'c']) await cluster.settle(cluster.driver(1).propose(bytes(value)), 5000)
  await cluster.clock.run(1000)
  for (const raftId of [1, 2, 3, 4]) cluster.crash(raftId, false)
  await cluster.recover(4)
  const back = await cluster.restart(3)
  assert.ok(await cluster.clock.runUntil(() => back.removed, 10_000))
})

for (const [what, voters, change] of [
  ['a third voter was added to two', 2, 'promote'],
  ['the fourth voter was removed', 4, 'remove'],
] as const) {
  test(`the leader can be lost as soon as it is confirmed that ${what}`, async () => {
    for (let seed = 1; seed <= 10; seed += 1) {
      const network = seededRandom(seed)
      const cluster = new SimCluster({ seed, conditions: () => [1 + network.below(20)] })
      await cluster.form(voters)
      const leader = cluster.driver(1)
      if (change === 'promote') {
        await cluster.start(3, { mode: 'join', peers: [memberNumber(1)] })
        await cluster.settle(leader.addLearner(memberNumber(3)), 5000)
      }
      await cluster.settle(change === 'promote' ? leader.promote(3) : leader.removeMember(4), 10_000)
      cluster.crash(1, true, true)
      cluster.crash(4, true)
      assert.ok(
        await cluster.clock.runUntil(() => cluster.leader() !== undefined, 10_000),
        `seed ${seed}: the two that are left elect nobody`,
      )
    }
  })
}

test('the last member cannot be removed', async () => {
  const cluster = new SimCluster({ seed: 11 })
  await cluster.form(1)
  await assert.rejects(cluster.driver(1).removeMember(1), (error) => hasCode(error, 'last-member'))
})

test('one survivor of three starts a cluster of its own with all that was written', async () => {
  const cluster = new SimCluster({ seed: 12 })
  await cluster.form(3)
  await cluster.settle(cluster.driver(1).propose(bytes('kept')), 1000)
  await cluster.clock.run(500)
  for (const raftId of [1, 2, 3]) cluster.crash(raftId, true)
  const survivor = cluster.nodes.get(2)
  const alone = await cluster.start(2, { mode: 'force-new-cluster' }, survivor?.disk)
  assert.ok(await cluster.clock.runUntil(() => cluster.leader() !== undefined, 5000))
  assert.deepEqual(
    alone.driver.status().members.map((member) => member.raftId),
    [2],
  )
  await cluster.settle(alone.driver.propose(bytes('new')), 1000)
  assert.deepEqual(alone.machine.values, ['kept', 'new'])
})

test('after a change of key nothing on disk needs the old one', async () => {
  const cluster = new SimCluster({ seed: 13 })
  await cluster.form(1)
  await cluster.settle(cluster.driver(1).propose(bytes('secret')), 1000)
  const key = new Uint8Array(32).fill(9)
  await cluster.settle(cluster.driver(1).rotateKey(key), 5000)
  await cluster.settle(cluster.driver(1).propose(bytes('more')), 1000)
  cluster.crash(1, false)
  await assert.rejects(cluster.restart(1), (error) => hasCode(error, 'raft-key-wrong'))
})

test('a key change fails on a full disk, and the old key still works', async () => {
  const cluster = new SimCluster({ seed: 11, segmentBytes: 4096 })
  await cluster.form(1)
  for (let n = 0; n < 20; n += 1) await cluster.settle(cluster.driver(1).propose(bytes(`v${n}`)), 1000)
  await cluster.settle(cluster.driver(1).snapshotNow(), 1000)
  const disk = cluster.nodes.get(1)?.disk
  assert.ok(disk)
  disk.full = true
  await assert.rejects(cluster.settle(cluster.driver(1).rotateKey(new Uint8Array(32).fill(8)), 5000), (error) =>
    hasCode(error, 'disk-full'),
  )
  disk.full = false
  await cluster.settle(cluster.driver(1).propose(bytes('after')), 5000)
  cluster.crash(1, false)
  const again = await cluster.restart(1)
  await cluster.clock.runUntil(() => cluster.leader() !== undefined, 5000)
  assert.equal(again.machine.values.length, 21)
})

test('a full disk makes the leader step down, and it follows again when there is room', async () => {
  const cluster = new SimCluster({ seed: 14, segmentBytes: 16 << 10 })
  await cluster.form(3)
  const node = cluster.nodes.get(1)
  assert.ok(node)
  node.disk.full = true
  for (let n = 0; n < 40 && node.driver.status().role === 'leader'; n += 1) {
    await cluster.settle(
      node.driver.propose(new Uint8Array(1000).fill(65)).catch(() => undefined),
      2000,
    )
  }
  assert.equal(node.driver.status().diskFull, true)
  assert.ok(await cluster.clock.runUntil(() => cluster.leader() !== undefined, 5000))
  const leader = cluster.leader()
  assert.notEqual(leader?.member.raftId, 1)
  await cluster.settle(leader?.driver.propose(bytes('on')) ?? Promise.reject(new Error('no leader')), 2000)
  node.disk.full = false
  await cluster.clock.run(5000)
  assert.equal(node.driver.status().diskFull, false)
  assert.equal(node.machine.values.at(-1), 'on')
})

test('a full disk leaves the only member leading: it refuses proposals and serves reads until there is room', async () => {
  const cluster = new SimCluster({ seed: 15, segmentBytes: 16 << 10 })
  await cluster.form(1)
  const node = cluster.nodes.get(1)
  assert.ok(node)
  await cluster.settle(node.driver.propose(bytes('kept')), 2000)
  node.disk.full = true
  for (let n = 0; n < 40 && !node.driver.status().diskFull; n += 1) {
    await cluster.settle(
      node.driver.propose(new Uint8Array(1000).fill(65)).catch(() => undefined),
      2000,
    )
  }
  await cluster.clock.run(5000)
  assert.equal(node.driver.status().leaderReady, true)
  assert.ok((await cluster.settle(node.driver.readIndex(), 2000)) > 0)
  await assert.rejects(cluster.settle(node.driver.propose(bytes('refused')), 2000), (error) =>
    hasCode(error, 'disk-full'),
  )
  node.disk.full = false
  await cluster.clock.run(2000)
  await cluster.settle(node.driver.propose(bytes('on')), 2000)
  assert.equal(node.machine.values.at(-1), 'on')
  assert.ok(!node.machine.values.includes('refused'))
})

for (const slow of [[1], [2, 3], [1, 2, 3]]) {
  test(`disk writes of 0.5 to 2 seconds cause no election (members ${slow.join(', ')})`, async () => {
    let isSlow = false
    const cluster = new SimCluster({
      seed: 21,
      diskLatencyMs: (random, raftId) => (isSlow && slow.includes(raftId) ? 500 + random.below(1_500) : 1),
    })
    await cluster.form(3)
    await cluster.clock.run(500)
    isSlow = true
    const { term } = cluster.driver(1).status()
    for (let round = 0; round < 30; round += 1) {
      // One slow disk does not delay a write. The disks of the leader and two followers together do.
      await cluster.settle(
        Promise.all(Array.from({ length: 20 }, (_, at) => cluster.driver(1).propose(bytes(`${round}.${at}`)))),
        10_000,
      )
    }
    await cluster.clock.run(10_000)
    assert.deepEqual([cluster.driver(1).status().role, cluster.driver(1).status().term], ['leader', term])
    for (const node of cluster.nodes.values()) assert.equal(node.machine.values.length, 600)
  })
}

test('a former member that claims to lead is not followed, not even during an election', async () => {
  const cluster = new SimCluster({ seed: 30 })
  await cluster.form(4)
  await cluster.settle(cluster.driver(1).removeMember(4), 5000)
  cluster.crash(4, false)
  await cluster.clock.run(10_000)
  const former = cluster.network.transport(memberNumber(4))
  const term = cluster.driver(1).status().term + 50
  cluster.clock.every(10, () => former.send([1, 2, 3].map((to) => message('heartbeat', to, { from: 4, term }))))
  await cluster.clock.run(10_000)
  cluster.crash(1, true, true)
  await cluster.clock.run(10_000)
  assert.ok(cluster.leader())
  for (const raftId of [2, 3]) assert.ok(cluster.driver(raftId).status().term < term)
})

test('a member that was away follows a leader that has joined meanwhile', async () => {
  const cluster = new SimCluster({ seed: 31 })
  await cluster.form(3)
  cluster.crash(3, false)
  await cluster.settle(cluster.driver(1).addLearner(memberNumber(4)), 5000)
  await cluster.start(4, { mode: 'join', peers: [memberNumber(1)] })
  await cluster.settle(cluster.driver(1).promote(4), 30_000)
  await cluster.settle(cluster.driver(1).transferLeadership(4), 5000)
  await cluster.clock.run(1000)
  await cluster.settle(cluster.driver(4).propose(bytes('x')), 1000)
  const back = await cluster.restart(3)
  assert.ok(await cluster.clock.runUntil(() => back.machine.values.includes('x'), 10_000))
})

test('a member that was down while the present leader joined can respond to it, and catches up', async () => {
  const cluster = new SimCluster({ seed: 3 })
  await cluster.form(3)
  cluster.crash(3, true)
  await cluster.start(4, { mode: 'join', peers: [memberNumber(1)] })
  await cluster.settle(cluster.driver(1).addLearner(memberNumber(4)), 30_000)
  await cluster.settle(cluster.driver(1).promote(4), 30_000)
  await cluster.settle(cluster.driver(1).propose(bytes('missed')), 30_000)
  await cluster.settle(cluster.driver(1).transferLeadership(4), 30_000)
  const returned = await cluster.restart(3)
  await cluster.clock.run(10_000)
  assert.deepEqual(returned.machine.values, ['missed'])
})
