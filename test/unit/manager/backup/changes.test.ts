import assert from 'node:assert/strict'
import { test } from 'node:test'
import { GitSource, Release, ReleaseState, Secret, Service, StackVariables } from '../../../../proto/gen/objects.ts'
import { StoredUser, Task, type Cluster, type DeepPartial } from '../../../../proto/gen/objects.ts'
import type { WriteView } from '../../../../src/manager/store/index.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { database, HOUR_MS } from './scene.ts'

type Change = (view: WriteView) => void

const changeCluster =
  (fields: Partial<Cluster>): Change =>
  (view) =>
    view.update('cluster', { ...view.cluster()!, ...fields })
const changeService =
  (id: string, fields: Partial<Service>): Change =>
  (view) =>
    view.update('service', { ...view.get('service', id)!, ...fields })
const changeUser =
  (fields: DeepPartial<StoredUser>): Change =>
  (view) =>
    view.update('user', StoredUser.fromPartial({ ...view.get('user', 'u')!, ...fields }))
const addSecret =
  (id: string): Change =>
  (view) =>
    view.create('secret', Secret.fromPartial({ id }))
const addRelease =
  (fields: Partial<Release>): Change =>
  (view) =>
    view.create('release', Release.fromPartial({ id: 'shop/1', stack: 'shop', ...fields }))

const NIGHTLY = Service.fromPartial({ id: 'nightly', spec: { task: {} }, schedule: {} })

/** A cluster whose state was saved a minute ago. */
async function savedCluster(settings = {}) {
  const scene = await database(settings)
  const { clock, item, save, store } = scene
  await store.update((view) => {
    changeCluster({ featureLevel: FEATURE_LEVEL })(view)
    view.create('user', StoredUser.fromPartial({ id: 'u', certificates: [{ fingerprint: 'old', credential: {} }] }))
    view.create('service', NIGHTLY)
  })
  const saveState = async (fields = {}) => save('cluster', { digest: (await item('cluster')).digest, ...fields })
  await saveState()
  await clock.advance(60_000)
  return { ...scene, saveState, isDue: async () => (await item('cluster')).isChangeDue }
}

for (const [what, change] of Object.entries<Change>({
  'a release': addRelease({ state: ReleaseState.COMPLETE }),
  'an update of a service': changeService('db', { specVersion: 99 }),
  'an update of a scheduled service': changeService('nightly', { spec: { ...NIGHTLY.spec!, rebalance: true } }),
  'the removal of a service': (view) => view.remove('service', 'db'),
  'a secret': addSecret('s'),
  'a variable': (view) => view.create('stackVariables', StackVariables.fromPartial({ id: 'shop' })),
  'a repository': (view) => view.create('gitSource', GitSource.fromPartial({ id: 'shop' })),
  "a user's rotated key": changeUser({ certificates: [{ fingerprint: 'new' }] }),
  'a setting': changeCluster({ unlockKey: 'new' }),
}))
  test(`the state is due after ${what}, until it is saved`, async () => {
    const { clock, isDue, saveState, store } = await savedCluster()
    assert.equal(await isDue(), false)
    await store.update(change)
    assert.equal(await isDue(), true)
    await saveState({ extra: true })
    await clock.advance(60_000)
    assert.equal(await isDue(), false)
  })

test('tasks, logins and scheduled restarts do not make the state due', async () => {
  const { isDue, store } = await savedCluster()
  const spec = { ...NIGHTLY.spec!, task: { ...NIGHTLY.spec!.task!, forceUpdate: 1 } }
  await store.update((view) => {
    view.create('task', Task.fromPartial({ id: 't', serviceId: 'db' }))
    changeUser({ sessions: [{ id: 's' }], certificates: [{ fingerprint: 'old', credential: { usedAtMs: 5 } }] })(view)
    changeService('nightly', { spec, specVersion: 99 })(view)
  })
  assert.equal(await isDue(), false)
})

test('a change directly after a backup is due within a minute, but not immediately', async () => {
  const { clock, isDue, saveState, store } = await savedCluster()
  await saveState()
  await store.update(addSecret('s'))
  assert.equal(await isDue(), false)
  await clock.advance(50_000)
  assert.equal(await isDue(), true)
})

test('a change waits for a running release, but only for a minute', async () => {
  const { clock, isDue, store } = await savedCluster()
  await store.update(addRelease({ createdAtMs: clock.wallMs() }))
  assert.equal(await isDue(), false)
  await clock.advance(60_000)
  assert.equal(await isDue(), true)
})

test('a release that has ended does not wait for another', async () => {
  const { clock, isDue, store } = await savedCluster()
  await store.update(addRelease({ createdAtMs: clock.wallMs() }))
  await store.update(addRelease({ id: 'blog/1', state: ReleaseState.COMPLETE, endedAtMs: clock.wallMs() }))
  assert.equal(await isDue(), true)
})

test('no change is due after a failure, or while a manager would drop the digest', async () => {
  const failing = await savedCluster()
  await failing.record('cluster', { $case: 'failed', value: 'disk full' })
  const older = await savedCluster()
  await older.store.update(changeCluster({ featureLevel: 13 }))
  for (const { store, isDue } of [failing, older]) {
    await store.update(addSecret('s'))
    assert.equal(await isDue(), false)
  }
})

test('backups for changes push out no other, and neither postpone nor replace one', async () => {
  const { clock, item, save, saveState, store } = await savedCluster({ keep: 'last=1' })
  const { dueMs, repository } = await item('cluster')
  await clock.advance(HOUR_MS - (clock.wallMs() % HOUR_MS))
  for (let count = 0; count < 80; count += 1) {
    await clock.advance(59_000)
    await saveState({ extra: true })
  }
  const after = await item('cluster')
  assert.deepEqual([after.repository?.backups[0], after.dueMs], [repository?.backups[0], dueMs])
  // The last ten, and the last one of the hour before.
  assert.equal(after.repository?.backups.filter(({ extra }) => extra).length, 11)
  await save('volume-v')
  await saveState({ extra: true })
  assert.ok((await item('cluster')).dueMs <= store.clock.wallMs())
})

test('a state without the history is incomplete and a problem, until a backup has the history', async () => {
  const { item, saveState, warnings } = await savedCluster()
  await saveState({ unsaved: 'disk full' })
  assert.equal((await item('cluster')).state, 'incomplete')
  assert.match(await warnings(), /cluster's state is incomplete: .*lacks the history and the audit log: disk full/)
  await saveState()
  assert.equal((await item('cluster')).state, 'ok')
})
