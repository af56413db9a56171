import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LogBatch } from '../../../proto/gen/dispatcher.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { LogPublisher, type LogSource } from '../../../src/worker/features/log-publisher.ts'
import { FakeExecutor } from '../../kit/fake-executor.ts'

test("every line has the attributes from the task's log options", async () => {
  const entry = {
    stream: 'stderr' as const,
    timestampNs: 1_500_000_000n,
    data: Buffer.from('x\n'),
    attributes: { stage: 'test' },
  }
  const controller = {
    ...new FakeExecutor().controller(() => ({ id: 't' }) as LogSource['task']),
    async *logs() {
      yield entry
    },
  }
  const publisher = new LogPublisher(systemClock(), 'node', (taskId) => ({
    task: { id: taskId, serviceId: 's' } as LogSource['task'],
    controller,
  }))
  const { promise: done, resolve } = Promise.withResolvers<undefined>()
  const batches: LogBatch[] = []
  const options = { follow: false, stdout: true, stderr: true, tail: -1, sinceMs: 0, untilMs: 0 }
  publisher.subscribe({ subscriptionId: 'a', taskIds: ['t'], options, cancel: false }, (batch) => {
    batches.push(batch)
    if (batch.finishedTaskIds.length > 0) resolve(undefined)
    return Promise.resolve(true)
  })
  await done
  assert.deepEqual(
    batches.flatMap(({ lines }) => lines),
    [
      {
        taskId: 't',
        serviceId: 's',
        nodeId: 'node',
        timestampS: 1,
        timestampNanos: 500_000_000,
        stream: 2,
        data: Buffer.from('x\n'),
        attributes: { stage: 'test' },
      },
    ],
  )
})

test('subscriptions that have sent all their logs do not count towards the limit', async () => {
  const controller = {
    ...new FakeExecutor().controller(() => ({ id: 't' }) as LogSource['task']),
    logs: () => ReadableStream.from<never>([]),
  }
  const publisher = new LogPublisher(systemClock(), 'node', () => ({ task: {} as LogSource['task'], controller }))
  const options = { follow: false, stdout: true, stderr: true, tail: -1, sinceMs: 0, untilMs: 0 }
  for (let number = 0; number < 300; number += 1) {
    const { error } = await new Promise<LogBatch>((resolve) => {
      publisher.subscribe({ subscriptionId: String(number), taskIds: ['t'], options, cancel: false }, (batch) => {
        resolve(batch)
        return Promise.resolve(true)
      })
    })
    assert.equal(error, '', `subscription ${number}`)
  }
})
