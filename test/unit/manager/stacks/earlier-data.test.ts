/** The command of `essaim stack run --at` has no way to change the live data. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MountType, Service, type DeepPartial, type Mount } from '../../../../proto/gen/objects.ts'
import { CreateRunRequest } from '../../../../proto/gen/runs.ts'
import type { DataSource } from '../../../../src/manager/backup/restores.ts'
import { toEarlierTask } from '../../../../src/manager/stacks/runs/earlier-data.ts'
import { storeWith, volume } from '../volumes/world.ts'

const { VOLUME, BIND } = MountType
const DATA = { type: VOLUME, source: 'data', target: '/data' }

/** Returns the mounts of the command, for a service with these mounts. Only the volume `data` has earlier data. */
async function listMounts(...mounts: readonly DeepPartial<Mount>[]): Promise<readonly string[]> {
  const runtime = { $case: 'container', value: { image: 'app', mounts } } as const
  const service = Service.create({ id: 'web', spec: { annotations: { name: 'web' }, task: { runtime } } })
  const original = volume('data@a', { web: [1] })
  const store = await storeWith({ services: [service], volumes: [original] })
  const model = { service, spec: { ...service.spec!, task: service.spec!.task! } }
  const sources = [{ original, kind: { $case: 'point', value: {} } } as DataSource]
  const request = { ...CreateRunRequest.create({ command: ['sh'], earlier: {} }), sources }
  const { spec } = store.view((view) => toEarlierTask(view, model, request, { id: 'run', userId: '', nowMs: 0 }))
  assert.equal(spec?.runtime?.$case, 'container')
  return spec.runtime.value.mounts.map(
    ({ source, target, readOnly }) => `${source}:${target}:${readOnly ? 'ro' : 'rw'}`,
  )
}

test('a command on earlier data writes only to its copies', async () => {
  const mounts = await listMounts(
    DATA,
    { type: BIND, source: '/srv', target: '/uploads' },
    { type: VOLUME, source: 'share', target: '/share', volume: { driverName: 'ceph' } },
    { type: VOLUME, source: 'assets', target: '/assets', readOnly: true },
  )
  assert.deepEqual(mounts, [':/data:rw', '/srv:/uploads:ro', 'share:/share:ro', 'assets:/assets:ro'])
})

test('a command on earlier data does not run if a volume to which it writes has none', async () => {
  await assert.rejects(listMounts(DATA, { type: VOLUME, source: 'log', target: '/log' }), { code: 'no-restore-point' })
})
