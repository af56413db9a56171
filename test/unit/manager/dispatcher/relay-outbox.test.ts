import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { RelayDown, RelayLiveness, RelayUp, TaskStatusUpdate } from '../../../../proto/gen/dispatcher.ts'
import { channelPair } from '../../../../src/manager/dispatcher/channel.ts'
import { RelayOutbox, type RelayedSession } from '../../../../src/manager/dispatcher/relay-outbox.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const NODES = 40
const TASKS_PER_NODE = 100

test('heartbeats wait for a limited number of statuses, and every status arrives', async () => {
  const clock = new ManualClock()
  const sessions = Array.from({ length: NODES }, (_, at): RelayedSession => ({
    id: `s${at}`,
    nodeId: `w${at}`,
    address: '',
    description: undefined,
    graceMs: 0,
  }))
  const acknowledged = new Set<string>()
  const outbox = new RelayOutbox(clock, 20, {
    sessions: () => sessions,
    acknowledged: (sessionId) => void acknowledged.add(sessionId),
    unwritten: () => assert.fail(),
    superseded: () => assert.fail('superseded'),
    refused: () => assert.fail('refused'),
    programmed: () => ({ storeIndex: 0, sessions: sessions.length }),
  })
  const { near, far } = channelPair<RelayDown, RelayUp>()
  const unread: NonNullable<RelayUp['frame']>[] = []
  far.onFrame(({ frame }) => frame && unread.push(frame))
  outbox.start()
  outbox.attach(near)
  for (const session of sessions) {
    const updates = Array.from({ length: TASKS_PER_NODE }, (_, at): TaskStatusUpdate => ({
      taskId: `${session.nodeId}-t${at}`,
      status: undefined,
    }))
    outbox.statuses(session, { sequence: 1, updates })
    outbox.beat(session)
  }
  await clock.advance(1_000)

  const told = new Set<string>()
  const takeStatuses = (): number => {
    const batches = unread.splice(0).flatMap((frame) => (frame.$case === 'statuses' ? [frame.value] : []))
    const updates = batches.flatMap(({ nodes }) => nodes.flatMap((node) => node.updates))
    for (const { taskId } of updates) told.add(taskId)
    for (const { sequence } of batches) far.send({ frame: { $case: 'acknowledgedSequence', value: sequence } })
    return updates.length
  }
  const beats = unread.flatMap((frame) => (frame.$case === 'liveness' ? frame.value.beats : []))
  assert.equal(new Set(beats.map(({ nodeId }) => nodeId)).size, NODES)
  for (let sent = takeStatuses(); sent > 0; sent = takeStatuses()) assert.ok(sent <= 1_000, `${sent} at a time`)
  assert.equal(told.size, NODES * TASKS_PER_NODE)
  assert.equal(acknowledged.size, NODES)
  outbox.stop()
})

/** Starts an outbox without sessions. `take` returns the liveness messages since its last call. */
async function startRelay() {
  const clock = new ManualClock()
  const outbox = new RelayOutbox(clock, 20, {
    sessions: () => [],
    acknowledged: () => undefined,
    unwritten: () => assert.fail(),
    superseded: () => assert.fail('superseded'),
    refused: () => assert.fail('refused'),
    programmed: () => ({ storeIndex: 0, sessions: 0 }),
  })
  const { near, far } = channelPair<RelayDown, RelayUp>()
  const received: RelayLiveness[] = []
  far.onFrame(({ frame }) => frame?.$case === 'liveness' && received.push(frame.value))
  outbox.start()
  outbox.attach(near)
  await clock.advance(500)
  received.length = 0
  const beat = (nodeId: string): void =>
    outbox.beat({ id: nodeId, nodeId, address: '', description: undefined, graceMs: 0 })
  const take = async (afterMs: number): Promise<readonly RelayLiveness[]> => {
    await clock.advance(afterMs)
    return received.splice(0)
  }
  return { clock, beat, take }
}

const listNodes = (messages: readonly RelayLiveness[]) => messages.map(({ beats }) => beats.map(({ nodeId }) => nodeId))

test('a heartbeat is forwarded immediately, and those that follow it closely share a message', async () => {
  const { beat, take } = await startRelay()
  for (const nodeId of ['first', 'second', 'third']) beat(nodeId)
  assert.deepEqual(listNodes(await take(199)), [['first']])
  assert.deepEqual(listNodes(await take(1)), [['second', 'third']])
})

test('a relay without heartbeats reports before the leader would count it as silent', async () => {
  const { take } = await startRelay()
  for (let round = 0; round < 3; round += 1) assert.deepEqual(listNodes(await take(600)), [[]])
})

test('a relay reports for how long a pause has delayed it', async () => {
  const { clock, take } = await startRelay()
  clock.stall(3_100)
  assert.deepEqual(
    (await take(600)).map(({ relayStallMs }) => relayStallMs),
    [3_000, 0],
  )
})
