/**
 * Logs of tasks whose nodes respond, stay silent, disconnect or are gone. The response has all available lines, names
 * the missing tasks, and ends.
 */
import assert from 'node:assert/strict'
import { beforeEach, describe, test } from 'node:test'
import type { LogsReply } from '../../../../proto/gen/control.ts'
import { LogLine, type DispatcherFrame, type LogBatch, type LogSubscription } from '../../../../proto/gen/dispatcher.ts'
import { Task, TaskState } from '../../../../proto/gen/objects.ts'
import { channelPair, type Channel } from '../../../../src/manager/dispatcher/channel.ts'
import { SessionLogHub } from '../../../../src/manager/dispatcher/session-logs.ts'
import { LineOrder } from '../../../../src/manager/logs/line-order.ts'
import { LogRequest } from '../../../../src/manager/logs/request.ts'
import { SessionSide } from '../../../../src/manager/logs/session-side.ts'
import type { Store } from '../../../../src/manager/store/contract.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { memoryStore } from '../control/cluster.ts'

describe('logs of several nodes', () => {
  let clock: ManualClock
  let store: Store
  let hub: SessionLogHub
  let replies: LogsReply[]

  beforeEach(async () => {
    clock = new ManualClock()
    store = memoryStore()
    hub = new SessionLogHub()
    replies = []
    await store.update((view) => {
      for (const number of [1, 2, 3]) {
        view.create(
          'task',
          Task.fromPartial({
            id: `task${String(number)}`,
            serviceId: 'web',
            nodeId: `node${String(number)}`,
            status: { state: TaskState.RUNNING },
          }),
        )
      }
    })
  })

  const batch = (subscriptionId: string, taskId: string, text: string, timestampS = 1): LogBatch => ({
    subscriptionId,
    lines: [
      {
        taskId,
        serviceId: 'web',
        nodeId: '',
        timestampS,
        timestampNanos: 0,
        stream: 1,
        data: Buffer.from(text),
        attributes: {},
      },
    ],
    finishedTaskIds: [taskId],
    error: '',
    acceptedTaskIds: [],
  })

  /** Adds a session whose agent responds immediately or never. */
  function session(number: number, responds: boolean): () => void {
    const node = `node${String(number)}`
    const send = (frame: DispatcherFrame): void => {
      if (!responds || frame.frame?.$case !== 'logSubscription' || frame.frame.value.cancel) return
      const { subscriptionId } = frame.frame.value
      queueMicrotask(() => hub.received(node, batch(subscriptionId, `task${String(number)}`, `line of ${node}`)))
    }
    hub.opened(node, send)
    return () => hub.closed(node, send)
  }

  /** Requests logs through this manager, while the other managers do not respond. */
  async function asked(
    work: () => Promise<void>,
    otherManagers = 0,
  ): Promise<{ readonly lines: readonly string[]; readonly missing: readonly string[] }> {
    const side = new SessionSide({ store, sessions: hub })
    const open = (): readonly Channel<LogBatch, LogSubscription>[] => {
      const own = channelPair<LogBatch, LogSubscription>()
      side.serve(own.far)
      return [own.near, ...Array.from({ length: otherManagers }, () => channelPair<LogBatch, LogSubscription>().near)]
    }
    const options = { follow: false, stdout: true, stderr: true, tail: -1, sinceMs: 0, untilMs: 0 }
    const request = new LogRequest({ store, clock }, 'asked', { serviceIds: ['web'], taskIds: [], options }, options)
    let ended = false
    const run = request
      .run({ open }, async (reply) => void replies.push(reply), new AbortController().signal)
      .then(() => {
        ended = true
      })
    await work()
    assert.ok(ended, 'the response has not ended')
    await run
    side.stop()
    assert.equal(clock.pending, 0)
    return {
      lines: replies.flatMap((reply) => reply.lines.map(({ data }) => data.toString())),
      missing: replies.flatMap((reply) => reply.missing.map(({ taskId, reason }) => `${taskId}: ${reason}`)).sort(),
    }
  }

  test('a node cannot name another service or node as the origin of its lines, or a time that no client reads', async () => {
    hub.opened('node1', ({ frame }) => {
      if (frame?.$case !== 'logSubscription' || frame.value.cancel) return
      const honest = batch(frame.value.subscriptionId, 'task1', 'forged', 2 ** 50)
      const lines = honest.lines.map((line) => ({ ...line, serviceId: 'db', nodeId: 'node2' }))
      queueMicrotask(() => hub.received('node1', { ...honest, lines }))
    })
    await asked(() => clock.advance(0))
    assert.partialDeepStrictEqual(
      replies.flatMap(({ lines }) => lines),
      [{ serviceId: 'web', nodeId: 'node1', timestampS: Date.UTC(10_000, 0) / 1_000 - 1 }],
    )
  })

  test('lines of several tasks come in the order of their times', async () => {
    for (const [number, times] of [
      [1, [10, 30]],
      [2, [20, 50]],
      [3, [40]],
    ] as const) {
      const node = `node${String(number)}`
      hub.opened(node, ({ frame }) => {
        if (frame?.$case !== 'logSubscription' || frame.value.cancel) return
        const { subscriptionId } = frame.value
        for (const time of times) {
          const sent = batch(subscriptionId, `task${String(number)}`, String(time), time)
          const finishedTaskIds = time === times.at(-1) ? sent.finishedTaskIds : []
          queueMicrotask(() => hub.received(node, { ...sent, finishedTaskIds }))
        }
      })
    }
    assert.deepEqual((await asked(() => clock.advance(0))).lines, ['10', '20', '30', '40', '50'])
  })

  /** Adds a session of node1 that sends one batch for each time, and never finishes. */
  function sessionWithLines(at: SessionLogHub, times: readonly number[]): () => void {
    const send = ({ frame }: DispatcherFrame): void => {
      if (frame?.$case !== 'logSubscription' || frame.value.cancel) return
      for (const time of times) {
        const sent = batch(frame.value.subscriptionId, 'task1', String(time), time)
        queueMicrotask(() => at.received('node1', { ...sent, finishedTaskIds: [] }))
      }
    }
    at.opened('node1', send)
    return () => at.closed('node1', send)
  }

  /** Follows task1 through the managers with these sessions, and returns its lines. */
  async function followed(hubs: readonly SessionLogHub[], work?: () => void): Promise<readonly string[]> {
    const open = (): readonly Channel<LogBatch, LogSubscription>[] =>
      hubs.map((sessions) => {
        const { near, far } = channelPair<LogBatch, LogSubscription>()
        new SessionSide({ store, sessions }).serve(far)
        return near
      })
    const options = { follow: true, stdout: true, stderr: true, tail: -1, sinceMs: 0, untilMs: 0 }
    const request = new LogRequest({ store, clock }, 'asked', { serviceIds: [], taskIds: ['task1'], options }, options)
    const abort = new AbortController()
    const run = request.run({ open }, async (reply) => void replies.push(reply), abort.signal)
    await clock.advance(1_000)
    work?.()
    await clock.advance(1_000)
    abort.abort()
    await run
    return replies.flatMap((reply) => reply.lines.map(({ data }) => data.toString()))
  }

  test("no line is lost when the node's clock is set back", async () => {
    sessionWithLines(hub, [20, 10, 11])
    assert.deepEqual(await followed([hub]), ['20', '10', '11'])
  })

  for (const where of ['the same', 'another']) {
    test(`no line is repeated or lost when the node reconnects to ${where} manager`, async () => {
      const other = new SessionLogHub()
      const close = sessionWithLines(hub, [10, 20])
      const lines = await followed([hub, other], () => {
        close()
        sessionWithLines(where === 'another' ? other : hub, [10, 20, 20, 30])
      })
      assert.deepEqual(lines, ['10', '20', '20', '30'])
    })
  }

  test('a task that starts while its service is followed gets its own time to be accepted', async () => {
    const { near, far } = channelPair<LogBatch, LogSubscription>()
    const options = { follow: true, stdout: true, stderr: true, tail: -1, sinceMs: 0, untilMs: 0 }
    const request = new LogRequest({ store, clock }, 'asked', { serviceIds: ['web'], taskIds: [], options }, options)
    const abort = new AbortController()
    const run = request.run({ open: () => [near] }, async (reply) => void replies.push(reply), abort.signal)
    const accept = (...acceptedTaskIds: string[]): Promise<void> => {
      far.send({ ...batch('asked', 'task1', 'line'), finishedTaskIds: [], acceptedTaskIds })
      return clock.advance(1_000)
    }
    await accept('task1', 'task2', 'task3')
    await store.update((view) => {
      for (const id of ['late', 'lost'])
        view.create(
          'task',
          Task.fromPartial({ id, serviceId: 'web', nodeId: id, status: { state: TaskState.RUNNING } }),
        )
    })
    await accept()
    await accept('late')
    abort.abort()
    await run
    assert.deepEqual(
      replies.flatMap(({ missing }) => missing.map(({ taskId }) => taskId)),
      ['lost'],
    )
  })

  test('a request for logs is complete when all nodes respond', async () => {
    for (const number of [1, 2, 3]) session(number, true)
    assert.deepEqual(await asked(() => clock.advance(0)), {
      lines: ['line of node1', 'line of node2', 'line of node3'],
      missing: [],
    })
  })

  test('a missing node is reported as soon as all managers have listed their nodes', async () => {
    for (const number of [1, 2]) session(number, true)
    assert.deepEqual(await asked(() => clock.advance(0)), {
      lines: ['line of node1', 'line of node2'],
      missing: ['task3: node node3 is not available'],
    })
  })

  test("the wait for a manager's list is limited to 1.5 seconds", async () => {
    for (const number of [1, 2]) session(number, true)
    assert.deepEqual(await asked(() => clock.advance(1_500), 1), {
      lines: ['line of node1', 'line of node2'],
      missing: ['task3: node node3 is not available'],
    })
  })

  test('silent and missing nodes time out after ten seconds', async () => {
    session(1, true)
    session(2, false)
    const { lines, missing } = await asked(() => clock.advance(11_000))
    assert.deepEqual(lines, ['line of node1'])
    assert.deepEqual(missing, ['task2: node node2 does not respond', 'task3: node node3 is not available'])
  })

  test('a node that disconnects during the transfer is reported', async () => {
    for (const number of [1, 3]) session(number, true)
    const close = session(2, false)
    const { lines, missing } = await asked(async () => {
      await clock.advance(0)
      close()
      await clock.advance(0)
    })
    assert.deepEqual(lines, ['line of node1', 'line of node3'])
    assert.deepEqual(missing, ['task2: node node2 disconnected before it had sent all logs'])
  })
})

test('empty lines do not pile up while another task is silent', () => {
  const order = new LineOrder({ follow: false })
  order.add(new Array<LogLine>(200_000).fill(LogLine.fromPartial({ taskId: 'loud', data: Buffer.from('\n') })), 0)
  assert.equal(order.take(['loud', 'silent'], 0).length, 200_000)
})
