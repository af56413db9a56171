import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { RelayDown, RelayUp } from '../../../../proto/gen/dispatcher.ts'
import { Cluster, Node, NodeRole, NodeState, Volume } from '../../../../proto/gen/objects.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { channelPair } from '../../../../src/manager/dispatcher/channel.ts'
import { LeaderHub } from '../../../../src/manager/dispatcher/leader/hub.ts'
import { heartbeatTimings } from '../../../../src/manager/dispatcher/timings.ts'
import { createStore } from '../../../../src/manager/store/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

const NODES = ['w1', 'w2', 'w3', 'w4']
const RELAY_MS = 200

test('a stalled leader times out no follower, and gives a dead node at most three times as long', async () => {
  const clock = new ManualClock()
  const proposer = new MemoryProposer()
  const store = createStore({ proposer, clock })
  proposer.attach(store)
  await store.update((view) => {
    for (const id of NODES) view.create('node', Node.fromPartial({ id, status: { state: NodeState.READY } }))
  })
  const hub = new LeaderHub(
    { store, clock, logger: silentLogger },
    heartbeatTimings({ periodNs: 0, nodes: NODES.length }, {}),
  )
  const { near, far } = channelPair<RelayDown, RelayUp>()
  hub.attach('follower', far)
  for (const nodeId of NODES) {
    const value = {
      nodeId,
      sessionId: nodeId,
      address: '',
      description: undefined,
      closed: false,
      graceMs: 0,
    }
    near.send({ frame: { $case: 'session', value } })
  }
  const relay = async (forMs: number, alive: readonly string[]): Promise<void> => {
    for (let at = 0; at < forMs; at += RELAY_MS) {
      const beats = alive.map((nodeId) => ({ nodeId, sessionId: nodeId }))
      near.send({
        frame: {
          $case: 'liveness',
          value: { beats, relayStallMs: 0, programmedStoreIndex: 0, sessions: NODES.length },
        },
      })
      await clock.advance(RELAY_MS)
    }
  }
  const stateOf = (id: string): NodeState | undefined => store.view((view) => view.get('node', id)?.status?.state)

  await relay(1_000, NODES)
  const alive = NODES.slice(1)
  await relay(400, alive)
  clock.stall(5_000)
  // Due timers fire before pending messages are read.
  await clock.advance(0)
  await relay(7_400, alive)
  assert.equal(stateOf('w1'), NodeState.READY)
  await relay(1_000, alive)
  assert.deepEqual(NODES.map(stateOf), [NodeState.DOWN, NodeState.READY, NodeState.READY, NodeState.READY])
  hub.stop()
})

test('the leader sleeps while all nodes report, and still finds a silent one after 3 s', async (t) => {
  for (const phaseMs of [0, 130, 260, 390]) {
    const clock = new ManualClock()
    const proposer = new MemoryProposer()
    const store = createStore({ proposer, clock })
    proposer.attach(store)
    const ids = ['alive', 'failing']
    await store.update((view) => {
      for (const id of ids) view.create('node', Node.fromPartial({ id, status: { state: NodeState.READY } }))
    })
    const hub = new LeaderHub({ store, clock, logger: silentLogger }, heartbeatTimings({ periodNs: 0, nodes: 2 }, {}))
    await clock.advance(phaseMs)
    const { near, far } = channelPair<RelayDown, RelayUp>()
    hub.attach('follower', far)
    for (const nodeId of ids) {
      const value = { nodeId, sessionId: nodeId, address: '', description: undefined, closed: false, graceMs: 0 }
      near.send({ frame: { $case: 'session', value } })
    }
    const beat = async (times: number, nodeIds: readonly string[]): Promise<void> => {
      const beats = nodeIds.map((nodeId) => ({ nodeId, sessionId: nodeId }))
      const value = { beats, relayStallMs: 0, programmedStoreIndex: 0, sessions: ids.length }
      for (let sent = 0; sent < times; sent += 1) {
        await clock.advance(490)
        near.send({ frame: { $case: 'liveness', value } })
      }
    }
    const isDown = (): boolean => store.view((view) => view.get('node', 'failing')?.status?.state === NodeState.DOWN)
    await beat(2, ids)
    const timers = t.mock.method(clock, 'after')
    await beat(20, ids)
    assert.ok(timers.mock.callCount() <= 20, `${timers.mock.callCount()} timers`)
    await beat(6, ['alive'])
    assert.equal(isDown(), false)
    await clock.advance(170)
    assert.equal(isDown(), true)
    hub.stop()
  }
})

test('after a recovery, a node is disconnected until it times out or connects', async () => {
  const clock = new ManualClock()
  const proposer = new MemoryProposer()
  const store = createStore({ proposer, clock })
  proposer.attach(store)
  const status = { state: NodeState.DISCONNECTED }
  await store.update((view) => {
    for (const id of ['gone', 'back']) view.create('node', Node.fromPartial({ id, status }))
  })
  const hub = new LeaderHub({ store, clock, logger: silentLogger }, heartbeatTimings({ periodNs: 0, nodes: 2 }, {}))
  const { near, far } = channelPair<RelayDown, RelayUp>()
  hub.attach('follower', far)
  const session = { nodeId: 'back', sessionId: 's', address: '', description: undefined }
  near.send({ frame: { $case: 'session', value: { ...session, closed: false, graceMs: 0 } } })
  const states = (): readonly (NodeState | undefined)[] =>
    store.view((view) => ['gone', 'back'].map((id) => view.get('node', id)?.status?.state))
  const pass = async (forMs: number): Promise<void> => {
    for (let at = 0; at < forMs; at += RELAY_MS) await clock.advance(RELAY_MS)
  }
  await pass(2_000)
  assert.deepEqual(states(), [NodeState.DISCONNECTED, NodeState.READY])
  await pass(15_000)
  assert.equal(states()[0], NodeState.DOWN)
  hub.stop()
})

test("after an election, the old leader's node is down after 3 s, and another silent node only after 15 s", async () => {
  const clock = new ManualClock()
  const proposer = new MemoryProposer()
  const store = createStore({ proposer, clock })
  proposer.attach(store)
  const ids = ['old-leader', 'searching']
  await store.update((view) => {
    for (const id of ids) view.create('node', Node.fromPartial({ id, status: { state: NodeState.READY } }))
  })
  const timings = heartbeatTimings({ periodNs: 0, nodes: 2 }, {})
  const hub = new LeaderHub({ store, clock, logger: silentLogger }, timings, 'old-leader')
  const listDownAfter = async (forMs: number): Promise<readonly string[]> => {
    for (let at = 0; at < forMs; at += RELAY_MS) await clock.advance(RELAY_MS)
    return store.view((view) => ids.filter((id) => view.get('node', id)?.status?.state === NodeState.DOWN))
  }
  assert.deepEqual(await listDownAfter(4_000), ['old-leader'])
  assert.deepEqual(await listDownAfter(10_000), ['old-leader'])
  assert.deepEqual(await listDownAfter(2_000), ids)
  hub.stop()
})

for (const [what, hasElection, driver] of [
  ['its timeout and a minute', false, 'local'],
  ['as long from the next leader', true, 'local'],
  ['only a minute if it serves a replicated volume', false, 'replicated'],
] as const)
  test(`during an upgrade, the node whose turn it is may restart for ${what}`, async () => {
    const clock = new ManualClock()
    const proposer = new MemoryProposer()
    const store = createStore({ proposer, clock })
    proposer.attach(store)
    const ids = ['upgraded', 'other']
    await store.update((view) => {
      const maintenance = { state: 'running', upgrade: {}, timeoutMs: 40_000, turn: { nodeId: 'upgraded' } }
      const replication = driver === 'replicated' ? {} : undefined
      view.create('volume', Volume.fromPartial({ id: 'data', name: 'data', nodeId: 'upgraded', replication }))
      view.create('cluster', Cluster.fromPartial({ id: 'cluster', maintenance }))
      for (const id of ids) view.create('node', Node.fromPartial({ id, status: { state: NodeState.READY } }))
    })
    const lead = () =>
      new LeaderHub({ store, clock, logger: silentLogger }, heartbeatTimings({ periodNs: 0, nodes: 2 }, {}))
    const listDownAfter = async (forMs: number): Promise<readonly string[]> => {
      for (let at = 0; at < forMs; at += RELAY_MS) await clock.advance(RELAY_MS)
      return store.view((view) => ids.filter((id) => view.get('node', id)?.status?.state === NodeState.DOWN))
    }
    let hub = lead()
    const { near, far } = channelPair<RelayDown, RelayUp>()
    hub.attach('follower', far)
    for (const nodeId of ids) {
      const session = { nodeId, sessionId: nodeId, address: '', description: undefined }
      near.send({ frame: { $case: 'session', value: { ...session, closed: false, graceMs: 0 } } })
      near.send({ frame: { $case: 'session', value: { ...session, closed: true, graceMs: 30_000 } } })
    }
    assert.deepEqual(await listDownAfter(1_000), [])
    if (hasElection) {
      hub.stop()
      hub = lead()
    }
    assert.deepEqual(await listDownAfter(28_000), [])
    assert.deepEqual(await listDownAfter(4_000), ['other'])
    assert.deepEqual(await listDownAfter(driver === 'local' ? 66_000 : 26_000), ['other'])
    assert.deepEqual(await listDownAfter(4_000), ids)
    hub.stop()
  })

for (const loss of ['its manager disconnects', 'its session ends', 'it has lost the leadership'] as const)
  for (const [who, role, limitMs] of [
    ['manager', NodeRole.MANAGER, 15_000],
    ['worker', NodeRole.WORKER, 3_000],
  ] as const)
    test(`while a ${who} restarts, a node has ${limitMs / 1_000} s to reconnect after ${loss}`, async () => {
      const clock = new ManualClock()
      const proposer = new MemoryProposer()
      const store = createStore({ proposer, clock })
      proposer.attach(store)
      const status = { state: NodeState.READY }
      await store.update((view) => {
        view.create('node', Node.fromPartial({ id: 'restarting', role, status }))
        view.create('node', Node.fromPartial({ id: 'late', role: NodeRole.WORKER, status }))
      })
      const lead = () =>
        new LeaderHub({ store, clock, logger: silentLogger }, heartbeatTimings({ periodNs: 0, nodes: 2 }, {}), 'late')
      const isDownAfter = async (forMs: number): Promise<boolean> => {
        for (let at = 0; at < forMs; at += RELAY_MS) await clock.advance(RELAY_MS)
        return store.view((view) => view.get('node', 'late')?.status?.state === NodeState.DOWN)
      }
      let hub = lead()
      const { near, far } = channelPair<RelayDown, RelayUp>()
      hub.attach('follower', far)
      const report = (nodeId: string, closed: boolean, graceMs = 0): void => {
        const value = { nodeId, sessionId: nodeId, address: '', description: undefined, closed, graceMs }
        near.send({ frame: { $case: 'session', value } })
      }
      report('late', false)
      report('restarting', false)
      report('restarting', true, 30_000)
      assert.equal(await isDownAfter(RELAY_MS), false)
      if (loss === 'its manager disconnects') near.close()
      else if (loss === 'its session ends') report('late', true)
      else {
        hub.stop()
        hub = lead()
      }
      assert.equal(await isDownAfter(limitMs - 600), false)
      assert.equal(await isDownAfter(1_000), true)
      hub.stop()
    })
