/** What people do before and during a release, on a simulated cluster. None of it may cost data or block the stack. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ReleaseScene } from '../../../sim/release-scene.ts'

test('removing a service that is no longer in the file does not cancel the release', async () => {
  const scene = await ReleaseScene.start()
  const db = { image: 'postgres:16', folder: '/srv/db' }
  await scene.deploy({ services: { db } })
  const begun = await scene.begin({ services: { postgres: db } })
  await scene.run(1_000)
  await scene.remove('shop_db')
  assert.equal((await scene.end(begun)).State, 'complete')
  assert.deepEqual(scene.listRunning(), ['shop_postgres postgres:16'])
})
