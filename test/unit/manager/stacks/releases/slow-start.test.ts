import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TaskState } from '../../../../../proto/gen/objects.ts'
import { findFailure, formatProgress, observe } from '../../../../../src/manager/stacks/releases/model/observe.ts'
import { ReleaseScene } from '../../../../sim/release-scene.ts'

test('a release leaves the limit of a slow start to the node, and hides the output of the check from viewers', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: {} } })
  const { view } = scene
  const [task] = scene.tasks('shop_web')
  assert.ok(task?.status && task.startsAsInCompose)
  const toCensus = (code: string) => {
    const status = { ...task.status!, state: TaskState.STARTING, error: 'password hush', cause: { code } }
    return { ...observe(view, scene.service('shop_web')!), slots: [[{ ...task, status }]] }
  }
  const later = { view, nowMs: task.status.appliedAtMs + 290_000, awakeSinceMs: 0 }
  const tolerance = { sinceMs: 0, crashes: 1 }
  assert.equal(findFailure(later, toCensus('port-closed'), tolerance)?.code, 'cannot-start')
  assert.equal(findFailure(later, toCensus('not-healthy-yet'), tolerance), undefined)
  assert.match(formatProgress(view, toCensus('not-healthy-yet'), true), /hush/)
  assert.match(formatProgress(view, toCensus('not-healthy-yet')), /its health check has not passed yet$/)
})
