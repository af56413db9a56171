/** Requests and results that would give away data, or would list backups that do not exist. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoredUser } from '../../../../proto/gen/objects.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { database, scene, volume } from './scene.ts'

/** The stacks `shop` and `bank` each have a volume with a backup. The user `ci` deploys only `shop`. */
async function withDeployer() {
  const volumes = ['shop', 'bank'].map((stack) =>
    volume(`${stack}_db`, [`${stack}_db`], { labels: { [STACK_LABEL]: stack } }),
  )
  const { store, save, restore } = await scene([], volumes)
  for (const { id } of volumes) await save(`volume-${id}`)
  const spec = { annotations: { name: 'ci' }, role: 'deployer', grants: { Stacks: { values: ['shop'] } } }
  await store.update((view) => view.create('user', StoredUser.fromPartial({ id: 'ci', spec })))
  return {
    store,
    restore: (name: string, asName = '') => restore({ repositories: [`volume-${name}`], asName, deployerId: 'ci' }),
  }
}

test("a deployer can neither read another stack's backup nor restore into that stack", async () => {
  const { restore } = await withDeployer()
  await assert.rejects(restore('bank_db'), { code: 'not-granted' })
  await assert.rejects(restore('bank_db', 'shop_loot'), { code: 'not-granted' })
  await assert.rejects(restore('shop_db', 'bank_cache'), { code: 'not-granted' })
  assert.equal((await restore('shop_db', 'shop_copy')).volumes.length, 1)
})

test("a deployer's backup does not replace a volume that another stack has taken over", async () => {
  const { store, restore } = await withDeployer()
  const labels = { [STACK_LABEL]: 'bank' }
  await store.update((view) => view.update('volume', { ...view.get('volume', 'shop_db')!, labels }))
  await assert.rejects(restore('shop_db'), { code: 'not-granted' })
})

test('the restore of a deployer who was removed does not run with the permissions of an admin', async () => {
  const { store, restore } = await withDeployer()
  await store.update((view) => view.remove('user', 'ci'))
  await assert.rejects(restore('bank_db'), { code: 'user-removed' })
})

test('a new target lists neither the backups of the old one, nor one that ends after the change', async () => {
  const { save, update, item } = await database()
  await save('volume-v')
  await update({ target: { url: '/elsewhere' }, forgetBackups: true })
  await assert.rejects(save('volume-v'), { code: 'backup-target-changed' })
  assert.deepEqual((await item('volume-v')).repository?.backups, [])
})

test('a prune forgets only the expired backups that it has deleted', async () => {
  const { save, record, item } = await database({ keep: 'last=1' })
  for (let count = 0; count < 3; count += 1) await save('volume-v')
  await record('volume-v', { $case: 'pruneFailed', value: 'read-only' })
  assert.deepEqual((await item('volume-v')).repository?.expired, ['s1', 's2'])
  await record('volume-v', { $case: 'pruned', value: { ids: ['s1'] } })
  const { expired, backups, pruneError } = (await item('volume-v')).repository!
  assert.deepEqual([expired, backups.map(({ snapshotId }) => snapshotId), pruneError], [['s2'], ['s3'], ''])
})
