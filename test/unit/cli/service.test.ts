/** How the flags of `service update` change a spec. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SERVICE_FIELDS } from '../../../src/shared/service-spec/service.ts'
import type { OptionValues } from '../../../src/cli/command.ts'
import { SERVICE_OPTIONS } from '../../../src/cli/service/options.ts'
import { withOwnFields } from '../../../src/cli/service/own-fields.ts'
import { changedSpec, specOfFlags } from '../../../src/cli/service/spec.ts'

const never = (): Promise<string> => Promise.reject(new Error('nothing is looked up'))
const AROUND = { env: {}, lookup: { secret: never, config: never }, network: never }

test('--rebalance can be set and unset, and is kept when omitted', async () => {
  const spec = { Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'web' } }, Mode: { Replicated: { Replicas: 1 } } }
  const on = await changedSpec(spec, { rebalance: true }, AROUND)
  assert.equal(on['Rebalance'], true)
  assert.equal((await changedSpec(on as never, { image: 'web:2' }, AROUND))['Rebalance'], true)
  assert.equal((await changedSpec(on as never, { rebalance: false }, AROUND))['Rebalance'], false)
  assert.equal('Rebalance' in (await changedSpec(spec, {}, AROUND)), false)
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
      userns: 'host',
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
    UsernsMode: 'host',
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
    assert.ok(
      path[0] === 'Labels' || fields.has(path.join('.')),
      `${path.join('.')} needs a row in src/shared/service-spec`,
    )
})

test('an update sends every Essaim-only field, so that a stack file can unset it', () => {
  const sent = withOwnFields(
    {
      TaskTemplate: { ContainerSpec: {}, Placement: {}, Resources: { Limits: {}, Reservations: {} } },
      EndpointSpec: { Ports: [{ TargetPort: 80 }] },
    },
    { EndpointSpec: { Ports: [{ TargetPort: 80, HostIP: '127.0.0.1' }] } },
  )
  // Only releases set a seed, and they replace the whole spec.
  for (const { path } of SERVICE_FIELDS.filter(({ own, path }) => own && !path.includes('.Seed'))) {
    const value = path
      .replace('[]', '.0')
      .split('.')
      .reduce<unknown>((parent, name) => (parent as typeof sent | undefined)?.[name], sent)
    assert.notEqual(value, undefined, `${path} needs a row in src/cli/service/own-fields.ts`)
  }
})

const HEALTH = { Test: ['CMD', 'old'], Interval: 7e9, Retries: 4 }
const HOSTS = ['10.0.0.1 db', '10.0.0.2 db cache', '::1 six']
const INGRESS = { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' }
const HOST_MODE = { ...INGRESS, PublishedPort: 8081, PublishMode: 'host' }
const secretAt = (Name: string): object => ({
  File: { Name, UID: '0', GID: '0', Mode: 0o444 },
  SecretID: 'id',
  SecretName: 'key',
})

/** Each row: the flags, and a field of the spec before and after. Except for `--log-opt`, docker 28 does the same. */
const UPDATES: readonly [name: string, flags: OptionValues, path: string, before: unknown, after: unknown][] = [
  [
    '--health-cmd keeps the timings',
    { healthCmd: 'new' },
    'TaskTemplate.ContainerSpec.Healthcheck',
    HEALTH,
    { ...HEALTH, Test: ['CMD-SHELL', 'new'] },
  ],
  [
    "an empty --health-cmd selects the image's command",
    { healthCmd: '' },
    'TaskTemplate.ContainerSpec.Healthcheck',
    HEALTH,
    { ...HEALTH, Test: [] },
  ],
  [
    '--health-retries enables a disabled check',
    { healthRetries: '2' },
    'TaskTemplate.ContainerSpec.Healthcheck',
    { Test: ['NONE'] },
    { Test: [], Retries: 2 },
  ],
  [
    '--no-healthcheck discards the timings',
    { healthcheck: false },
    'TaskTemplate.ContainerSpec.Healthcheck',
    HEALTH,
    { Test: ['NONE'] },
  ],
  [
    '--host-rm NAME removes the name for all addresses',
    { hostRm: ['db'] },
    'TaskTemplate.ContainerSpec.Hosts',
    HOSTS,
    ['10.0.0.2 cache', '::1 six'],
  ],
  [
    '--host-rm NAME:ADDRESS removes the name for one address',
    { hostRm: ['db:10.0.0.2', 'six:::1'] },
    'TaskTemplate.ContainerSpec.Hosts',
    HOSTS,
    ['10.0.0.1 db', '10.0.0.2 cache'],
  ],
  ['--label-add wins over --label-rm', { labelRm: ['a'], labelAdd: ['a=2'] }, 'Labels', { a: '1' }, { a: '2' }],
  [
    '--sysctl-rm accepts a value after the name',
    { sysctlRm: ['a=1'] },
    'TaskTemplate.ContainerSpec.Sysctls',
    { a: '1', b: '2' },
    { b: '2' },
  ],
  [
    '--ulimit-rm accepts a value after the name',
    { ulimitRm: ['nofile=1'] },
    'TaskTemplate.ContainerSpec.Ulimits',
    [{ Name: 'nofile', Soft: 1, Hard: 1 }],
    [],
  ],
  [
    '--secret-add keeps the same secret in another file',
    { secretAdd: ['source=key,target=b'] },
    'TaskTemplate.ContainerSpec.Secrets',
    [secretAt('a')],
    [secretAt('a'), secretAt('b')],
  ],
  [
    '--publish-rm keeps the port in the other mode',
    { publishRm: ['target=80,mode=host'] },
    'EndpointSpec.Ports',
    [INGRESS, HOST_MODE],
    [INGRESS],
  ],
  [
    '--publish-rm with a published port keeps the other ports of that target',
    { publishRm: ['9155:80'] },
    'EndpointSpec.Ports',
    [INGRESS, { ...INGRESS, PublishedPort: 9155 }],
    [INGRESS],
  ],
  [
    '--publish-rm with a published port also closes it in host mode',
    { publishRm: ['9156:80'] },
    'EndpointSpec.Ports',
    [INGRESS, { ...HOST_MODE, PublishedPort: 9156 }],
    [INGRESS],
  ],
  [
    '--log-opt keeps the driver and its other options',
    { logOpt: ['max-file=2'] },
    'TaskTemplate.LogDriver',
    { Name: 'local', Options: { 'max-size': '1m' } },
    { Name: 'local', Options: { 'max-size': '1m', 'max-file': '2' } },
  ],
]

test('service update refuses a --publish-rm that would leave the intended port open', async () => {
  const spec = { EndpointSpec: { Ports: [{ ...INGRESS, PublishedPort: 9155 }] } }
  for (const value of ['9155', '9154:80', '9155:80/udp'])
    await assert.rejects(changedSpec(spec as never, { publishRm: [value] }, AROUND), /write 9155:80\/tcp$/)
})

for (const [name, flags, path, before, after] of UPDATES) {
  test(`service update: ${name}`, async () => {
    const fields = path.split('.')
    const spec = fields.reduceRight((value, field) => ({ [field]: value }), before)
    const lookup = { secret: async () => 'id', config: never }
    const changed = await changedSpec(spec as never, flags, { ...AROUND, lookup })
    assert.deepEqual(
      fields.reduce<unknown>((value, field) => (value as Record<string, unknown>)[field], changed),
      after,
    )
  })
}
