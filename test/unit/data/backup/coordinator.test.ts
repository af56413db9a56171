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
