/** A later command replaces a release that its user has left. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import type { Release } from '../../../../../src/shared/api-types/releases.ts'
import { ReleaseScene, toRollback, type ServiceSketch } from '../../../../sim/release-scene.ts'
import { OLD, shop, startsOf, withShop } from './shop.ts'

/** The release watches this service for ten minutes. */
const SLOW: ServiceSketch = { update: { monitorNs: 600e9 } }

async function beginSlowRelease(scene: ReleaseScene): Promise<Release> {
  const begun = await scene.begin(shop('app:2', { worker: SLOW }))
  await scene.run(30_000)
  return begun
}

/** Asks for the release as a waiting command does, for a few seconds. */
function watch(scene: ReleaseScene, { Stack: stack, Number: number }: Release, user: string): void {
  const ask = () => void scene.cluster.leader()?.ask(ControlService.getRelease, { stack, number, user, watches: true })
  for (let atMs = 0; atMs < 4_000; atMs += 200) scene.cluster.clock.after(atMs, ask)
}

test('a replaced release leaves its tasks, and the next one verifies them without a restart', async () => {
  const scene = await withShop()
  const replaced = await scene.end(await scene.replace(await beginSlowRelease(scene)))
  assert.deepEqual([replaced.State, replaced.Cause?.Code], ['cancelled', 'superseded'])
  const startCount = scene.starts.length
  const next = await scene.deploy(shop('app:2'))
  assert.equal(next.State, 'complete')
  assert.equal(next.Changes.find(({ Name }) => Name === 'shop_web')?.Effect, 'verifies its tasks again')
  assert.equal(scene.starts.length, startCount)
})

test('if the next release fails, it rolls back to what the replaced one has left, which stays unverified', async () => {
  const scene = await withShop()
  await scene.end(await scene.replace(await beginSlowRelease(scene)))
  const left = scene.listRunning()
  const failed = await scene.deploy(shop('app:3', { worker: { exits: 1 } }))
  assert.deepEqual([failed.State, scene.listRunning()], ['failed', left])
  const { Changes } = await scene.plan(shop('app:2'))
  assert.equal(Changes.find(({ Name }) => Name === 'shop_worker')?.Effect, 'verifies its tasks again')

  assert.equal((await scene.deploy(toRollback(0))).RollbackTo, 1)
  assert.deepEqual(scene.listRunning(), OLD)
})

test('a rollback after a replaced release returns to the version before it', async () => {
  const scene = await withShop()
  await scene.end(await scene.replace(await beginSlowRelease(scene)))
  assert.equal((await scene.deploy(toRollback(0))).State, 'complete')
  assert.deepEqual(scene.listRunning(), OLD)
})

test("a release is replaced only for its own user, and only if none of that user's clients watches it", async () => {
  const scene = await withShop()
  const begun = await beginSlowRelease(scene)
  await assert.rejects(scene.replace(begun, 'ben'), { code: 'release-in-progress' })
  watch(scene, begun, '')
  await assert.rejects(scene.replace(begun), /another command watches it/)
  await scene.run(5_000)
  watch(scene, begun, 'ben')
  assert.equal((await scene.replace(begun)).Cause?.Code, 'superseded')
})

test('a release is not replaced during its migration', async () => {
  const scene = await withShop()
  const begun = await scene.begin(shop('app:2', { migrate: { runsMs: 60_000 }, worker: SLOW }))
  await scene.run(10_000)
  const { State, Uninterruptible } = await scene.replace(begun)
  assert.deepEqual([State, Uninterruptible], ['running', 'the migration shop_migrate'])
  await scene.run(60_000)
  assert.equal((await scene.end(await scene.replace(begun))).State, 'cancelled')
  await scene.deploy(shop('app:2', { migrate: { runsMs: 60_000 } }))
  assert.equal(startsOf(scene, 'app:2').filter(({ service }) => service === 'shop_migrate').length, 1)
})

test('a step names its crashed task long before the release gives up', async () => {
  const scene = await ReleaseScene.start()
  const begun = await scene.begin(shop('app:1', { worker: { exits: 3 } }))
  await scene.run(5_000)
  const { State, Steps } = await scene.get(begun)
  const crashes = Steps.flatMap(({ Name, Crash }) => (Crash ? { Name, ...Crash } : []))
  const TaskID = scene.tasks('shop_worker')[0]?.id
  assert.deepEqual([State, crashes], ['running', [{ Name: 'shop_worker', TaskID, Error: 'it exited with status 3' }]])
})

test('a corrected release does not report the crashes of the task that it replaces', async () => {
  const scene = await ReleaseScene.start()
  assert.equal((await scene.deploy(shop('app:1', { worker: { exits: 10 } }))).State, 'failed')
  let release = await scene.begin(shop('app:2'))
  while (release.State === 'running') {
    const crashes = release.Steps.flatMap(({ Crash }) => Crash ?? [])
    assert.deepEqual(crashes, [])
    await scene.run(100)
    release = await scene.get(release)
  }
  assert.equal(release.State, 'complete')
})
