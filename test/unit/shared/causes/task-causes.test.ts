import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { StoredTaskCause, FailureAction } from '../../../../proto/gen/objects.ts'
import { conflict, invalidArgument } from '../../../../src/shared/base/errors.ts'
import { NODE_WENT_DOWN, NODE_OUT_OF_MEMORY } from '../../../../src/shared/causes/node-down.ts'
import { findTaskError, toPublicError } from '../../../../src/shared/causes/task-sentences.ts'
import { findTaskCause, findFailedTaskId } from '../../../../src/shared/causes/tasks.ts'
import { explainDatabaseInUse, explainSecondReplica } from '../../../../src/shared/service-spec/databases.ts'
import { afterExit, toExitError, toTaskError } from '../../../../src/worker/tasks/transitions.ts'
import { ReleaseScene } from '../../../sim/release-scene.ts'

const exits = fc.record({
  exitCode: fc.oneof(fc.constant(137), fc.integer({ min: 1, max: 255 })),
  error: fc.constantFrom('', NODE_WENT_DOWN),
})
const kills = fc.record({
  exitCode: fc.constantFrom(1, 137),
  error: fc.constantFrom('', NODE_OUT_OF_MEMORY),
  outOfMemory: fc.integer({ min: 4, max: 99_999 }).map((mebibytes) => ({ limitBytes: mebibytes * 2 ** 20 })),
})

test("an exit has the same cause while the task starts, while it runs, in the store, and in an older node's text", async () => {
  await fc.assert(
    fc.property(fc.oneof(exits, kills), (exit) => {
      const { error, cause } = afterExit(exit)
      assert.deepEqual(toTaskError(toExitError(exit)), { error, cause })
      const stored = StoredTaskCause.decode(StoredTaskCause.encode(StoredTaskCause.create(cause)).finish())
      assert.deepEqual(findTaskCause({ error: 'other words', cause: stored }), cause)
      assert.deepEqual(findTaskCause({ error }), cause)
    }),
  )
})

test('a wait for a database names the service that holds it, also in the text of an older node', () => {
  const own = { name: 'db.1', service: 'db' }
  for (const wait of [
    explainDatabaseInUse(own, { name: 'old.1', service: 'old' }, 'volume data'),
    explainDatabaseInUse(own, { name: 'db.2', service: 'db' }, 'volume data'),
    explainDatabaseInUse(own, { name: 'by-hand' }, 'volume data'),
    explainSecondReplica('db', 'data'),
  ]) {
    assert.deepEqual(toTaskError(conflict('database-in-use', wait.error, { facts: wait.cause })), wait)
    assert.deepEqual(findTaskCause({ error: wait.error }), wait.cause)
  }
})

test('a command cannot pass its failure off as the loss of its node', () => {
  const status = toTaskError(invalidArgument('cannot-run-command', `exec: ${NODE_WENT_DOWN}`))
  assert.equal(findTaskCause(status)?.code, 'cannot-run-command')
})

test('the error of an unknown cause is hidden from viewers', () => {
  for (const code of ['from-a-later-build', 'constructor', '']) {
    const found = findTaskError({ error: 'SECRET', cause: { code } }) ?? assert.fail()
    assert.deepEqual(toPublicError(found), { error: 'its node reports an error', cause: { code: 'other' } })
  }
})

test('a failed release stores its cause, the cause of its task, and which task has failed', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: {} } })
  const web = { image: 'app:2', exits: 3, update: { failureAction: FailureAction.PAUSE } }
  const { Error, Cause, FailedTask = '' } = await scene.deploy({ services: { web } })
  assert.equal(Error, 'a task of shop_web has failed: it exited with status 3')
  const update = scene.service('shop_web')?.updateStatus
  assert.equal(findFailedTaskId(update), FailedTask)
  const stored = [
    Cause?.Code,
    scene.view.get('task', FailedTask)?.status?.process?.exits[0]?.cause?.code,
    update?.failedTaskId,
  ]
  assert.deepEqual(stored, ['task-failed', 'exited', FailedTask])
})
