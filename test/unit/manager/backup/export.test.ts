import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MountType } from '../../../../proto/gen/objects.ts'
import { planStackExport } from '../../../../src/manager/backup/export.ts'
import type { StackExport } from '../../../../src/shared/api-types/stack-export.ts'
import { named, scene, service, volume } from './scene.ts'

test('an export names the data that stays behind, whatever the labels for backups say', async () => {
  const mounts = [{ type: MountType.BIND, source: '/srv/db', target: '/data' }]
  for (const labels of [{}, { 'essaim.backup.exclude': '/data' }, { 'essaim.backup': 'false' }]) {
    const { store } = await scene([service('db', mounts, { 'com.docker.stack.namespace': 'shop', ...labels })], [])
    const { Services } = JSON.parse(store.view((view) => planStackExport(view, 'shop')).json) as StackExport
    assert.deepEqual(Services[0]?.LeftOut, ['the host directory /srv/db'])
  }
})

test('an export is refused while a volume still waits for its copied or restored data', async () => {
  const db = service('db', [named('v')], { 'com.docker.stack.namespace': 'shop' })
  const plan = async (missing: boolean) => {
    const { store } = await scene([db], [volume('v', ['db'], { dataId: '', missing })])
    return store.view((view) => planStackExport(view, 'shop'))
  }
  await assert.rejects(plan(true), { code: 'export-impossible' })
  // A volume that no task has created yet is empty in the cluster too.
  assert.deepEqual((await plan(false)).sources, [])
})
