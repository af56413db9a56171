/** The limits in docs/reference/limits.md, and the stored objects that are beyond them. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { MountType, NetworkSpec, Service, ServiceSpec, type DeepPartial } from '../../../../proto/gen/objects.ts'
import { LIMITS } from '../../../../src/shared/base/limits.ts'
import { SERVICE } from '../../../../src/shared/service-spec/service.ts'
import { ReleaseScene } from '../../../sim/release-scene.ts'
import { call, serviceSpec, startCluster } from './cluster.ts'

type Changes = DeepPartial<ServiceSpec>

const EXCEEDED = { code: 'limit-exceeded' }
const times = <T>(length: number, make: (at: number) => T): T[] => Array.from({ length }, (_, at) => make(at))
const replicated = (replicas: number): Changes => ({ mode: { mode: { $case: 'replicated', value: { replicas } } } })
const job = (totalCompletions: number): Changes => ({
  mode: { mode: { $case: 'replicatedJob', value: { totalCompletions, maxConcurrent: 0 } } },
})
const withTask = (task: object, container: object = {}): Changes => ({
  task: { runtime: { $case: 'container', value: { image: 'busybox', ...container } }, ...task },
})

async function start() {
  const { control, store } = await startCluster({ loops: false })
  const createNetwork = (name: string, more: DeepPartial<NetworkSpec> = {}) =>
    control.createNetwork({ spec: NetworkSpec.fromPartial({ annotations: { name }, ...more }) }, call)
  const create = (name: string, changes: Changes) => control.createService({ spec: serviceSpec(name, changes) }, call)
  const data = Buffer.from('text')
  const secret = await control.createSecret({ spec: { annotations: { name: 'key', labels: {} }, data } } as never, call)
  const toFile = (file: object) => ({ objectId: secret.id, objectName: 'key', file: { name: 'key', ...file } })
  return { control, store, create, createNetwork, toFile }
}

test('a service may reach each limit, but not exceed it', async () => {
  const { create, createNetwork, toFile } = await start()
  for (let at = 0; at <= LIMITS.networks; at += 1) await createNetwork(`n${at}`)
  const cases: readonly (readonly [limit: number, toChanges: (count: number) => Changes])[] = [
    [LIMITS.tasksOfService, replicated],
    [LIMITS.tasksOfService, job],
    [LIMITS.constraints, (count) => withTask({ placement: { constraints: times(count, (at) => `node.id!=${at}`) } })],
    [
      LIMITS.preferences,
      (count) => withTask({ placement: { preferences: times(count, () => ({ spreadDescriptor: 'node.labels.a' })) } }),
    ],
    [LIMITS.networks, (count) => withTask({ networks: times(count, (at) => ({ target: `n${at}` })) })],
    [LIMITS.aliases, (count) => withTask({ networks: [{ target: 'n0', aliases: times(count, (at) => `a${at}`) }] })],
    [
      LIMITS.mounts,
      (count) => withTask({}, { mounts: times(count, (at) => ({ type: MountType.TMPFS, target: `/${at}` })) }),
    ],
    [LIMITS.files, (count) => withTask({}, { secrets: times(count, (at) => toFile({ name: `key${at}` })) })],
  ]
  for (const [at, [limit, toChanges]] of cases.entries()) {
    await assert.rejects(create(`s${at}`, toChanges(limit + 1)), EXCEEDED)
    await create(`s${at}`, toChanges(limit))
  }
  await assert.rejects(create('huge', replicated(1e9)), {
    message: 'too many replicas of a service: 1,000,000,000, and the limit is 100,000',
  })
})

test('all services together have a limit, which also counts the minimum of an autoscaled one', async () => {
  const { create } = await start()
  for (let at = 0; at < LIMITS.tasksOfCluster / LIMITS.tasksOfService; at += 1)
    await create(`s${at}`, replicated(LIMITS.tasksOfService))
  await assert.rejects(create('one', replicated(1)), EXCEEDED)
  const labels = { 'essaim.scale.min': '5' }
  await assert.rejects(create('scaled', { ...replicated(0), annotations: { name: 'scaled', labels } }), EXCEEDED)
  await create('none', replicated(0))
})

test('the owner of a secret must be a number', async () => {
  const { create, toFile } = await start()
  for (const owner of [{ uid: 'www-data' }, { gid: '-1' }, { uid: '1e3' }, { uid: '4294967296' }])
    await assert.rejects(create('web', withTask({}, { secrets: [toFile(owner)] })), { message: /must be a number/ })
  await create('web', withTask({}, { secrets: [toFile({ uid: '33', gid: '' })] }))
})

test('a network has limits', async () => {
  const { createNetwork } = await start()
  const configs = times(LIMITS.subnets + 1, (at) => ({ subnet: `10.1.${at}.0/24` }))
  await assert.rejects(createNetwork('many', { ipam: { configs } }), EXCEEDED)
  const labels = { large: 'x'.repeat(LIMITS.specBytes) }
  await assert.rejects(createNetwork('large', { annotations: { name: 'large', labels } }), EXCEEDED)
})

test('a number that cannot be stored is refused with its field', () => {
  const json = { TaskTemplate: { ContainerSpec: { Healthcheck: { Interval: 9_999 * 3_600e9 } } } }
  assert.throws(() => SERVICE.read(json, ''), { facts: { field: 'TaskTemplate.ContainerSpec.Healthcheck.Interval' } })
})

for (const [name, mode] of Object.entries({ service: replicated, job }))
  test(`a stored ${name} beyond the limit gets no more tasks than that, and can be changed`, async (t) => {
    // The real limit would take a minute to reach.
    t.mock.property(LIMITS, 'tasksOfService', 20 as never)
    const scene = await ReleaseScene.start()
    const spec = serviceSpec('huge', mode(1e9))
    const jobStatus = name === 'job' ? { iteration: 0 } : undefined
    await scene.write((view) => view.create('service', Service.fromPartial({ id: 'huge', spec, jobStatus })))
    await scene.run(5_000)
    assert.equal(scene.view.count('task'), 20)
    await scene.update('huge', (each) => ({ ...each, annotations: { name: 'huge', labels: { a: 'b' } } }))
    const resize = (count: number) => scene.update('huge', () => serviceSpec('huge', mode(count)))
    await assert.rejects(resize(200_000), EXCEEDED)
    await resize(2)
    await scene.run(5_000)
    assert.equal(scene.running('huge').length, 2)
  })

test('the reference has each limit', () => {
  const page = readFileSync(new URL('../../../../docs/reference/limits.md', import.meta.url), 'utf8')
  for (const [name, limit] of Object.entries(LIMITS)) {
    const text = name.endsWith('Bytes') ? `${limit / 1024} KiB` : limit.toLocaleString('en-US')
    assert.match(page, new RegExp(`\\| ${text}[ ,;]`), name)
  }
})
