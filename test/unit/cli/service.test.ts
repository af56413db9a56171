/** What the flags of `service update` make of a specification. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SERVICE_FIELDS } from '../../../src/api/convert/service-spec.ts'
import { SERVICE_OPTIONS } from '../../../src/cli/service/options.ts'
import { withOwnFields } from '../../../src/cli/service/own-fields.ts'
import { changedSpec, specOfFlags } from '../../../src/cli/service/spec.ts'

const never = (): Promise<string> => Promise.reject(new Error('nothing is looked up'))
const AROUND = { env: {}, lookup: { secret: never, config: never }, network: never }

test('--rebalance can be set and unset, and is kept when omitted', async () => {
  const spec = { Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'web' } }, Mode: { Replicated: { Replicas: 1 } } }
  const on = await changedSpec(spec, { rebalance: true }, AROUND)
  assert.equal(on['Rebalance'], true)
  assert.equal((await changedSpec(on as never, { image: 'web:2' }, AROUND as never))['Rebalance'], true)
  assert.equal((await changedSpec(on as never, { rebalance: false }, AROUND as never))['Rebalance'], false)
  assert.equal('Rebalance' in (await changedSpec(spec as never, {}, AROUND as never)), false)
})

test('Essaim-only options can be set, changed and unset separately', async () => {
  const made = await specOfFlags(
    'web',
    [],
    {
      privileged: true,
      shmSize: '64m',
      pid: 'host',
      ipc: 'private',
      device: ['/dev/full', '/dev/null:/dev/zip:r'],
      securityOpt: ['no-new-privileges'],
      placementStrategy: 'pack',
      mode: 'replicated',
    },
    {},
    AROUND.lookup,
  )
  const container = (spec: Record<string, unknown>): Record<string, unknown> =>
    (spec['TaskTemplate'] as { ContainerSpec: Record<string, unknown> }).ContainerSpec
  const placement = (spec: Record<string, unknown>): unknown =>
    (spec['TaskTemplate'] as { Placement: unknown }).Placement
  const { Image: _image, ...own } = container(made)
  assert.deepEqual(own, {
    Privileged: true,
    ShmSize: 67_108_864,
    PidMode: 'host',
    IpcMode: 'private',
    Devices: [
      { PathOnHost: '/dev/full', PathInContainer: '/dev/full', CgroupPermissions: 'rwm' },
      { PathOnHost: '/dev/null', PathInContainer: '/dev/zip', CgroupPermissions: 'r' },
    ],
    SecurityOpt: ['no-new-privileges'],
  })
  assert.deepEqual(placement(made), { Strategy: 'pack' })
  const changed = await changedSpec(
    made as never,
    { privileged: false, deviceRm: ['/dev/zip'], securityOptAdd: ['label=disable'], placementStrategy: 'spread' },
    AROUND,
  )
  assert.equal(container(changed)['Privileged'], false)
  assert.equal(container(changed)['ShmSize'], 67_108_864)
  assert.deepEqual(container(changed)['Devices'], [
    { PathOnHost: '/dev/full', PathInContainer: '/dev/full', CgroupPermissions: 'rwm' },
  ])
  assert.deepEqual(container(changed)['SecurityOpt'], ['no-new-privileges', 'label=disable'])
  assert.deepEqual(placement(changed), { Strategy: 'spread' })
})

test('every option sets a field that the API reads', () => {
  const fields = new Set(SERVICE_FIELDS.map(({ path }) => path))
  for (const { path } of SERVICE_OPTIONS)
    assert.ok(path[0] === 'Labels' || fields.has(path.join('.')), `${path.join('.')} needs a row in src/api/convert`)
})

test('an update sends every Essaim-only field, so that a stack file can unset it', () => {
  const sent = withOwnFields({ TaskTemplate: { Placement: {}, Resources: { Reservations: {} } } })
  for (const { path } of SERVICE_FIELDS.filter(({ own }) => own)) {
    const value = path.split('.').reduce<unknown>((parent, name) => (parent as typeof sent | undefined)?.[name], sent)
    assert.notEqual(value, undefined, `${path} needs its zero value in src/cli/service/own-fields.ts`)
  }
})
