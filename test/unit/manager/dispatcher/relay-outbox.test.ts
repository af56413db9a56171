import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { RelayDown, RelayUp, TaskStatusUpdate } from '../../../../proto/gen/dispatcher.ts'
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
