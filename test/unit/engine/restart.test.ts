import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Container } from '../../../src/engine/container.ts'
import type { EngineContext } from '../../../src/engine/context.ts'
import { Ending } from '../../../src/engine/lifecycle/ending.ts'
import { Lifecycle } from '../../../src/engine/lifecycle/lifecycle.ts'
import type { ContainerRecord } from '../../../src/engine/record.ts'
import { ManualClock, settle } from '../../kit/manual-clock.ts'

test('a restart keeps the task if its grace period ends while the exit is being recorded', async () => {
  const clock = new ManualClock()
  const container = new Container({
    facts: { id: 'web', config: {}, task: { taskId: 'task', serviceId: 'service', addresses: {} } },
    progress: { status: 'running', startedNs: '1' },
  } as ContainerRecord)
  const context = { options: { clock }, events: { container: () => undefined } } as unknown as EngineContext
  const lifecycle = new Lifecycle(context, {} as never)
  let isOverAtStart: boolean | undefined
  lifecycle.start = () => container.queue.run(async () => void (isOverAtStart = container.taskIsOver))
  const ending = new Ending(context, lifecycle, undefined as never)

  const restart = ending.restart(container, { timeoutSeconds: 1 })
  await settle()
  // The engine's order: set the status, release the network and the mounts, then report the end.
  const released = Promise.withResolvers<undefined>()
  const end = container.queue.run(async () => {
    container.progress.status = 'exited'
    await released.promise
    container.runEnded({ exitCode: 0 })
  })
  await clock.advance(1_000)
  released.resolve(undefined)
  await Promise.all([restart, end])
  assert.equal(isOverAtStart, false)
})
