/** The oracle for an export is the comparison by which the leader decides whether a deployment changes a service. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { parse } from 'yaml'
import type { NetworkResource } from '../../../../src/shared/api-types/networks.ts'
import { serviceSpecFromJson, serviceSpecToJson } from '../../../../src/api/convert/services.ts'
import { formatStack } from '../../../../src/shared/compose/export.ts'
import { loadComposeFiles } from '../../../../src/shared/compose/load.ts'
import { toRelease } from '../../../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../../../src/shared/compose/running.ts'
import { isSameService } from '../../../../src/manager/task-rules/same-spec.ts'
import { validateFields } from '../../../../src/shared/service-spec/index.ts'

const STACK = { 'com.docker.stack.namespace': 'shop' }
const PINNED = `web:1@sha256:${'a'.repeat(64)}`
const NETWORKS = [
  { Name: 'shop_default', Labels: STACK, IPAM: { Config: [{ Subnet: '10.0.1.0/24' }] } },
  { Name: 'backend', Labels: STACK, Internal: true, Options: { encrypted: '' } },
  { Name: 'other_default', Labels: {} },
  { Name: 'default', Labels: {} },
  { Name: 'host', Labels: {} },
].map((each) => ({ IPAM: {}, ...each, Id: each.Name, Driver: 'overlay' })) as unknown as NetworkResource[]

const some = <T extends Record<string, fc.Arbitrary<unknown>>>(model: T, ...required: (keyof T & string)[]) =>
  fc.record(model, { requiredKeys: required, noNullPrototype: true })
const few = (item: fc.Arbitrary<unknown>) => fc.array(item, { maxLength: 3 })
const fewBy = <T>(item: fc.Arbitrary<T>, key: string) =>
  fc.uniqueArray(item, { maxLength: 3, selector: (each) => (each as Record<string, unknown>)[key] })
const one = fc.constantFrom
const TRAPS = [
  '$A',
  '${B}',
  '$$',
  '0440',
  '1_000',
  '1e3',
  'no',
  'null',
  '~',
  '',
  ' ',
  'a && b',
  '"',
  '\n',
  '#',
  'é',
  ':',
]
const text = fc.oneof(
  fc.string(),
  fc.array(one(...TRAPS), { maxLength: 3 }).map((parts) => parts.join('')),
)
const value = fc.oneof(text, one('{{.Task.Slot}}', '{{"{{"}}x}}', '{{if true}}a{{end}}'))
const key = one('a', 'b.c', 'x-y', '$k', '1', '010', 'on', '<<', 'essaim.backup.exclude', 'traefik.enable')
const labels = fc.dictionary(key, text, { maxKeys: 3, noNullPrototype: true })
const stackLabels = labels.map((each) => ({ ...each, ...STACK }))
const period = one(0, 1e6, 1.5e9, 90e9, 3_723_000_000_001)
const bytes = one(0, 64 * 2 ** 20, 5_000_001)
const flag = fc.boolean()
const file = some(
  { Name: one('f', 'key', '/etc/g'), UID: one('0', '33'), GID: one('0', '7'), Mode: one(0o444, 0o400, 0) },
  'Name',
  'UID',
  'GID',
  'Mode',
)
const files = (field: string) =>
  fc
    .uniqueArray(fc.tuple(one('shop_key', 'key', 'shop_key_v2'), file), {
      maxLength: 2,
      selector: ([, { Name }]) => Name,
    })
    .map((all) => all.map(([name, File]) => ({ [`${field}Name`]: name, [`${field}ID`]: 'id', File })))
const at = { Target: one('/data', '/var/lib/db', '/a:b', '/c d'), ReadOnly: flag }
const mount = fc.oneof(
  some(
    {
      ...at,
      Type: one('bind'),
      Source: one('/srv', '/a:b'),
      BindOptions: some({
        Propagation: one('rslave'),
        NonRecursive: flag,
        CreateMountpoint: flag,
        ReadOnlyNonRecursive: flag,
      }),
    },
    'Type',
    'Target',
    'Source',
  ),
  some(
    {
      ...at,
      Type: one('volume'),
      Source: one('shop_data', 'data', 'shop_d{{.Task.Slot}}'),
      VolumeOptions: some({
        NoCopy: flag,
        Subpath: one('x'),
        Labels: fc.oneof(labels, stackLabels),
        DriverConfig: some({ Name: one('local', 'replicated'), Options: labels }),
      }),
    },
    'Type',
    'Target',
  ),
  some(
    {
      ...at,
      Type: one('tmpfs'),
      TmpfsOptions: some({ SizeBytes: bytes, Mode: one(0o1777), Options: one([['noexec']]) }),
    },
    'Type',
    'Target',
  ),
  some(
    { ...at, Type: one('image'), Source: one(PINNED), ImageOptions: some({ Subpath: one('x') }) },
    'Type',
    'Target',
    'Source',
  ),
)
const container = some(
  {
    Image: one(PINNED),
    Labels: stackLabels,
    ...{ Command: few(text), Args: few(text), Hostname: value, Dir: text, User: text, Groups: few(one('0', 'adm')) },
    Env: few(
      fc.oneof(
        fc.tuple(key, value).map((pair) => pair.join('=')),
        one('UNSET'),
      ),
    ),
    ...{ StopSignal: one('SIGINT'), StopGracePeriod: period, TTY: flag, OpenStdin: flag, ReadOnly: flag, Init: flag },
    Mounts: fewBy(mount, 'Target'),
    Hosts: few(one('10.0.0.1 a', '10.0.0.2 a b', '::1 six')),
    ...{ Secrets: files('Secret'), Configs: files('Config'), Sysctls: labels, OomScoreAdj: one(0, -5) },
    ...{ CapabilityAdd: few(one('CAP_NET_ADMIN', 'CHOWN', 'ALL')), CapabilityDrop: few(one('CAP_NET_ADMIN', 'ALL')) },
    Ulimits: fewBy(
      some({ Name: one('nproc', 'nofile'), Soft: one(1), Hard: one(1, -1) }, 'Name', 'Soft', 'Hard'),
      'Name',
    ),
    Privileges: some({
      NoNewPrivileges: flag,
      Seccomp: one({ Mode: 'unconfined' }),
      SELinuxContext: some({ Disable: flag, User: one('u') }),
    }),
    Healthcheck: some({
      Test: one(['NONE'], ['CMD-SHELL', 'a $B']),
      Interval: period,
      StartPeriod: period,
      Retries: one(0, 3),
    }),
    DNSConfig: some({ Nameservers: few(one('10.0.0.53')), Search: few(text), Options: few(text) }),
    ...{
      Privileged: flag,
      ShmSize: bytes,
      PidMode: one('host'),
      IpcMode: one('none'),
      UsernsMode: one('host'),
      SecurityOpt: few(one('label=disable')),
    },
    Devices: few(one({ PathOnHost: '/dev/a', PathInContainer: '/dev/b', CgroupPermissions: 'r' })),
  },
  'Image',
  'Labels',
)
const update = some({
  Parallelism: one(0, 1, 2),
  Delay: period,
  Monitor: period,
  FailureAction: one('pause', 'rollback'),
  MaxFailureRatio: one(0, 0.25),
  Order: one('stop-first', 'start-first'),
})
const task = some(
  {
    ContainerSpec: container,
    Resources: some({
      Limits: some({ NanoCPUs: one(0, 1e6, 333_333_333), MemoryBytes: bytes, Pids: one(0, 9) }),
      Reservations: some({
        MemoryBytes: bytes,
        GenericResources: few(one({ DiscreteResourceSpec: { Kind: 'k', Value: 2 } })),
        Devices: one(
          [{ Count: -1, Capabilities: [['gpu']] }],
          [{ Driver: 'nvidia', DeviceIDs: ['0'], Capabilities: [['gpu']] }],
        ),
      }),
      SwapBytes: one(0, -1),
      MemorySwappiness: one(0, 9),
    }),
    RestartPolicy: some({
      Condition: one('any', 'none', 'on-failure'),
      Delay: period,
      MaxAttempts: one(0, 3),
      Window: period,
    }),
    Placement: some({
      Constraints: few(one('node.role==manager', 'node.labels.a != b')),
      Preferences: few(one({ Spread: { SpreadDescriptor: 'node.labels.a' } })),
      MaxReplicas: one(0, 1),
      Strategy: one('spread'),
    }),
    LogDriver: some({ Name: one('local'), Options: labels }),
    Networks: fewBy(
      some(
        {
          Target: one(...NETWORKS.map(({ Id }) => Id)),
          Aliases: fc.subarray(['web', 'db', 'www']),
          DriverOpts: labels,
        },
        'Target',
      ),
      'Target',
    ),
  },
  'ContainerSpec',
)
const service = some(
  {
    Name: one('shop_web', 'shop_db', 'web', 'shop_x-1'),
    Labels: fc.tuple(stackLabels, one({}, { 'com.docker.stack.image': 'web:1' })).map(([a, b]) => ({ ...a, ...b })),
    TaskTemplate: task,
    Mode: one(
      { Global: {} },
      { Replicated: { Replicas: 0 } },
      { Replicated: { Replicas: 3 } },
      { GlobalJob: {} },
      { ReplicatedJob: { MaxConcurrent: 2, TotalCompletions: 5 } },
    ),
    ...{ UpdateConfig: update, RollbackConfig: update, Rebalance: flag },
    EndpointSpec: some({
      Mode: one('vip', 'dnsrr'),
      Ports: fewBy(
        some(
          {
            Name: one('p'),
            Protocol: one('tcp', 'udp'),
            TargetPort: one(22, 80),
            PublishedPort: one(22, 8080),
            PublishMode: one('ingress', 'host'),
            HostIP: one('127.0.0.1', '10.1.0.0/16'),
          },
          'TargetPort',
        ),
        'PublishedPort',
      ),
    }),
  },
  'Name',
  'Labels',
  'TaskTemplate',
)

/** The leader finds secrets and configs by their names. */
const store = (json: unknown) =>
  serviceSpecFromJson(JSON.parse(JSON.stringify(json).replaceAll(/"(Secret|Config)Name":/g, '"$1ID":"id",$&')), {
    version: 55,
    registryAuth: '',
    generateName: () => '',
  })

function deploy(text: string, specs: readonly object[], environment = {}) {
  const directory = { workingDir: '/', home: '/', read: () => undefined }
  const project = loadComposeFiles(['-'], { directory, environment, stdin: text })
  return toRelease(project, { stack: 'shop', running: { ...NOTHING_RUNS, specs, networks: NETWORKS } }).request
}

test('deploying the export of any stack changes no service, and creates no network', async () => {
  const stacks = fc.uniqueArray(service, { minLength: 1, maxLength: 3, selector: ({ Name }) => Name })
  const property = fc.property(stacks, (all) => {
    const stored = all.map(store)
    stored.forEach(validateFields)
    const specs = stored.map(serviceSpecToJson)
    const exported = formatStack('shop', specs, NETWORKS)
    const { Services, Networks } = deploy(exported, specs, { COMPOSE_PROFILES: 'jobs', A: 'a', B: 'b' })
    assert.equal(Services.length, stored.length)
    for (const next of Services.map(({ Spec }) => store(Spec))) {
      const current = stored.find(({ annotations }) => annotations?.name === next.annotations?.name)
      if (!isSameService(current, next)) assert.deepEqual(next, current, exported)
    }
    for (const { Name, External } of Networks)
      assert.equal(External, !['shop_default', 'backend'].includes(Name), exported)
  })
  await fc.assert(property, { numRuns: Number(process.env['RUNS'] ?? 40), endOnFailure: true })
})

test("a stack from a usual Compose file is exported with Compose's own keys, and its job does not run again", () => {
  const { Services } = deploy(
    `
services:
  web:
    image: ${PINNED}
    ports: ['8080:80']
    environment: { PRICE: 5$$, PAGE: '{{title}}' }
    volumes: [data:/data]
    secrets: [key]
  migrate: { image: '${PINNED}', deploy: { mode: replicated-job } }
volumes: { data: }
secrets: { key: { content: hush } }`,
    [],
  )
  const specs = Services.map(({ Spec }) => serviceSpecToJson(store(Spec)))
  const exported = formatStack('shop', specs, NETWORKS)
  assert.doesNotMatch(exported, /x-essaim|hush/)
  for (const line of ['- "8080:80"', 'PRICE: "5$$"', 'PAGE: "{{title}}"', '- "data:/data"'])
    assert.ok(exported.includes(line), `${line} in ${exported}`)
  assert.deepEqual(
    deploy(exported, specs).Services.map(({ Spec }) => Spec['Name']),
    ['shop_web'],
  )
})

test("a printed variable without a value does not get that of the admin's shell", () => {
  const ContainerSpec = { Image: PINNED, Env: ['AWS_SECRET_ACCESS_KEY', 'EMPTY='] }
  const printed = formatStack('shop', [{ Name: 'shop_web', TaskTemplate: { ContainerSpec } }], NETWORKS)
  const { services } = parse(printed) as { services: { web: { environment: object } } }
  assert.deepEqual(services.web.environment, { EMPTY: '' })
})
