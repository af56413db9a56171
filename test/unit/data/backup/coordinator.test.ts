import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { RecordBackupsRequest } from '../../../../proto/gen/backup.ts'
import { Coordinator, type CoordinatorComponents } from '../../../../src/data/backup/coordinator.ts'
import { untilAborted } from '../../../../src/shared/base/lifecycle.ts'
import { named, scene, service, volume } from '../../manager/backup/scene.ts'

test('a backup that is cancelled while it waits for its turn counts as failed, and does not start again immediately', async () => {
  const names = ['first', 'second']
  const { calls, clock, item, save, store } = await scene(
    names.map((name) => service(name, [named(name)])),
    names.map((name) => volume(name, [name])),
  )
  await clock.advance(3_600_000)
  await save('cluster')
  let asked = 0
  const control = {
    // The first job keeps the node's turn.
    getBackups: (_: object, signal: AbortSignal) =>
      (asked += 1) === 1 ? untilAborted(new Promise(() => undefined), signal) : calls.getBackups(),
    recordBackups: (request: RecordBackupsRequest) => calls.recordBackups(request),
  }
  const components = { clock, control, logger: { warn: () => undefined }, wake: () => undefined }
  const coordinator = new Coordinator(components as unknown as CoordinatorComponents)
  coordinator.advance(await calls.getBackups())
  await nextTurn()
  assert.deepEqual(
    coordinator.listJobs().map(({ isRunning }) => isRunning),
    [true, false],
  )
  await coordinator.execute({ command: 'cancel', repositories: ['volume-second'] }, new AbortController().signal)
  const { state, problem, dueMs } = await item('volume-second')
  assert.deepEqual([state, problem, dueMs > store.clock.wallMs()], ['failed', 'a user has cancelled it', true])
  await coordinator.resign()
})

for (const hasEntries of [true, false])
  test(`an unchanged state is ${hasEntries ? 'saved for' : 'not saved without'} new entries of the audit log`, async () => {
    const { calls, clock, save } = await scene([], [])
    const { timeMs } = await save('cluster')
    const asked: number[] = []
    let reads = 0
    const control = {
      // The job waits at its own first request.
      getBackups: (_: object, signal: AbortSignal) =>
        (reads += 1) === 1 ? calls.getBackups() : untilAborted(new Promise(() => undefined), signal),
    }
    const history = { hasAuditSince: async (sinceMs: number) => asked.push(sinceMs) > 0 && hasEntries }
    const components = { clock, control, history, logger: { warn: () => undefined }, wake: () => undefined }
    const coordinator = new Coordinator(components as unknown as CoordinatorComponents)
    for (let minute = 0; minute < 15; minute += 1) {
      await clock.advance(60_000)
      coordinator.advance(await calls.getBackups())
      await nextTurn()
    }
    assert.deepEqual([asked, coordinator.listJobs().length], [[timeMs], Number(hasEntries)])
    await coordinator.resign()
  })
