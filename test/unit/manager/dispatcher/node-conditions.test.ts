import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import {
  HealthReport,
  RelayLiveness,
  RelaySession,
  type RelayDown,
  type RelayUp,
} from '../../../../proto/gen/dispatcher.ts'
import { Cluster, Node, NodeRole, NodeState } from '../../../../proto/gen/objects.ts'
import { channelPair } from '../../../../src/manager/dispatcher/channel.ts'
import { LeaderHub } from '../../../../src/manager/dispatcher/leader/hub.ts'
import { heartbeatTimings } from '../../../../src/manager/dispatcher/timings.ts'
import { createStore } from '../../../../src/manager/store/index.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { listConditions } from '../../../../src/shared/causes/conditions.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

const BEAT_MS = 500
const HOUR_MS = 3_600_000
const READ_ONLY = { conditions: [{ kind: 'disk-read-only', detail: 'EROFS' }] }

type Reports = Readonly<Record<string, Partial<HealthReport> & { readonly aheadMs?: number }>>

async function startLeader(context: TestContext, nodeIds: readonly string[]) {
  const clock = new ManualClock()
  const proposer = new MemoryProposer()
  const store = createStore({ proposer, clock })
  proposer.attach(store)
  await store.update((view) => {
    view.create('cluster', Cluster.fromPartial({ id: 'cluster' }))
    for (const id of nodeIds)
      view.create('node', Node.fromPartial({ id, role: NodeRole.MANAGER, status: { state: NodeState.READY } }))
  })
  const hub = new LeaderHub({ store, clock, logger: silentLogger }, heartbeatTimings({ periodNs: 0, nodes: 3 }, {}))
  context.after(() => hub.stop())
  const { near, far } = channelPair<RelayDown, RelayUp>()
  hub.attach('leader', far)
  for (const nodeId of nodeIds)
    near.send({ frame: { $case: 'session', value: RelaySession.create({ nodeId, sessionId: nodeId }) } })

  /** Sends heartbeats for some time, and returns the stored conditions. */
  async function report(forMs: number, reports: Reports = {}): Promise<readonly string[]> {
    for (let elapsedMs = 0; elapsedMs < forMs; elapsedMs += BEAT_MS) {
      const beats = nodeIds.map((nodeId) => {
        const { aheadMs = 0, ...fields } = reports[nodeId] ?? {}
        const health = { ...HealthReport.create(), ...fields, wallMs: clock.wallMs() + aheadMs }
        return { nodeId, sessionId: nodeId, health }
      })
      near.send({ frame: { $case: 'liveness', value: { ...RelayLiveness.create(), beats } } })
      await clock.advance(BEAT_MS)
    }
    const nodes = store.view((view) => [...view.list('node')])
    return nodes.flatMap((node) => listConditions(node).map(({ kind }) => `${node.id} ${kind}`))
  }
  return { clock, store, report }
}

test('a reported condition is stored once, and clears by itself', async (context) => {
  const { store, report } = await startLeader(context, ['a', 'b'])
  assert.deepEqual(await report(1_000, { a: READ_ONLY }), ['a disk-read-only'])
  const index = store.view((view) => view.index)
  await report(20_000, { a: READ_ONLY })
  assert.equal(
    store.view((view) => view.index),
    index,
  )
  assert.deepEqual(await report(1_000), [])
})

test('a hostile node cannot store unknown kinds, long texts or escape sequences', async (context) => {
  const { store, report } = await startLeader(context, ['a', 'b'])
  const conditions = ['constructor', 'disk-hung', 'disk-hung'].map((kind) => ({
    kind,
    detail: '\x1b[2Jx'.repeat(9_999),
  }))
  await report(1_000, { a: { conditions } })
  const [stored, ...others] = store.view((view) => view.get('node', 'a')?.status?.conditions?.items ?? [])
  assert.deepEqual(others, [])
  assert.match(stored?.detail ?? '', /^\P{Cc}{1,600}$/u)
})

test('a node that sends heartbeats but no longer checks its disk counts as hung', async (context) => {
  const { report } = await startLeader(context, ['a', 'b'])
  assert.deepEqual(await report(1_000, { a: { ageMs: 20_000 }, b: { ageMs: 40_000 } }), ['b disk-hung'])
})

test('the clock that deviates from the majority is wrong, even if the leader agrees with it', async (context) => {
  const { report } = await startLeader(context, ['a', 'b', 'c'])
  const ahead = { aheadMs: HOUR_MS }
  assert.deepEqual(await report(15_000, { a: ahead }), ['a clock-wrong'])
  assert.deepEqual(await report(15_000, { a: ahead, b: ahead }), ['c clock-wrong'])
  assert.deepEqual(await report(5_000), [])
})

test('a few delayed heartbeats do not look like a wrong clock', async (context) => {
  const { report } = await startLeader(context, ['a', 'b', 'c'])
  assert.deepEqual(await report(5_000, { b: { aheadMs: -120_000 } }), [])
})

test('the only node is never declared down, and is ready with its next heartbeat', async (context) => {
  const { clock, store, report } = await startLeader(context, ['a'])
  const readState = () => store.view((view) => view.get('node', 'a')?.status?.state)
  await report(1_000)
  await clock.advance(60_000)
  assert.equal(readState(), NodeState.UNKNOWN)
  await report(1_000)
  assert.equal(readState(), NodeState.READY)
})
