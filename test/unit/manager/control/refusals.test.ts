/** The control API's refusals with their messages and fields, and the data that it hides. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  NetworkSpec,
  SecretSpec,
  UpdateState,
  type ContainerSpec,
  type Service,
} from '../../../../proto/gen/objects.ts'
import type { WatchEvent } from '../../../../proto/gen/control.ts'
import { EssaimError } from '../../../../src/shared/base/errors.ts'
import { containerOf } from '../../../../src/manager/facts/service-state.ts'
import { makeNode } from '../scheduler/builders.ts'
import { call, serviceSpec, startCluster, type TestCluster } from './cluster.ts'

type Changes = NonNullable<Parameters<typeof serviceSpec>[1]>
type Task = NonNullable<Changes['task']>

const withTask = (task: Task): Changes => ({
  task: { runtime: { $case: 'container', value: { image: 'busybox' } }, ...task },
})
const withContainer = (container: Partial<ContainerSpec> | object): Changes => ({
  task: { runtime: { $case: 'container', value: { image: 'busybox', ...container } } },
})
const port = (published: number, more: object = {}): object => ({ targetPort: 80, publishedPort: published, ...more })

const BAD_SPECS: readonly [string, Changes, string, string?][] = [
  [
    'no image',
    withContainer({ image: '' }),
    'ContainerSpec: image reference must be provided',
    'TaskTemplate.ContainerSpec.Image',
  ],
  [
    'an image that is none',
    withContainer({ image: 'Not An Image' }),
    'ContainerSpec: "Not An Image" is not a valid repository/tag',
  ],
  ['no name', { annotations: { name: '' } }, 'meta: name must be provided', 'Name'],
  ['a name too long', { annotations: { name: 'a'.repeat(64) } }, 'name must be 63 characters or fewer'],
  ['a name that is no DNS label', { annotations: { name: 'a.b' } }, 'name must be valid as a DNS name component'],
  [
    'a long name with a dot at its end, without blocking the manager',
    { annotations: { name: `${'a'.repeat(62)}.` } },
    'name must be valid as a DNS name component',
  ],
  [
    'too little memory',
    withTask({ resources: { limits: { memoryBytes: 1024 } } }),
    'invalid memory value 1024: Must be at least 4MiB',
    'TaskTemplate.Resources.Limits.MemoryBytes',
  ],
  [
    'too little CPU',
    withTask({ resources: { reservations: { nanoCpus: 1 } } }),
    'invalid cpu value 1e-9: Must be at least 0.001',
    'TaskTemplate.Resources.Reservations.NanoCPUs',
  ],
  [
    'named generic resources',
    withTask({ resources: { reservations: { generic: [{ kind: 'gpu', named: 'g1' }] } } }),
    'invalid argument for resource gpu: a count above 0 is expected',
  ],
  [
    'a constraint key that is unknown',
    withTask({ placement: { constraints: ['node.colour==red'] } }),
    "unknown constraint key 'node.colour' in 'node.colour==red'",
  ],
  [
    'a constraint without operator',
    withTask({ placement: { constraints: ['node.id'] } }),
    'constraint expected one operator from ==, !=',
  ],
  [
    'a constraint value with an operator',
    withTask({ placement: { constraints: ['node.id==>x'] } }),
    "value '>x' is invalid",
  ],
  [
    'a preference that is no label',
    withTask({ placement: { preferences: [{ spreadDescriptor: 'node.id' }] } }),
    "unknown placement preference 'spread=node.id' (allowed: node.labels.*, engine.labels.*)",
  ],
  [
    'a strategy that is unknown',
    withTask({ placement: { strategy: 'random' } }),
    "unknown placement strategy 'random' (allowed: binpack, spread, pack)",
  ],
  ['a negative restart delay', withTask({ restart: { delayNs: -1 } }), 'TaskSpec: restart-delay cannot be negative'],
  [
    'a failure ratio above 1',
    { update: { maxFailureRatio: 2 } },
    'TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1',
  ],
  [
    'a job with an update config',
    { mode: { mode: { $case: 'globalJob', value: {} } }, update: {} },
    'Jobs may not have an update config',
  ],
  [
    'a global service that is to be rebalanced',
    { mode: { mode: { $case: 'global', value: {} } }, rebalance: true },
    'rebalance can only be used with replicated services',
    'Rebalance',
  ],
  [
    'negative replicas',
    { mode: { mode: { $case: 'replicated', value: { replicas: -1 } } } },
    'Number of replicas must be non-negative',
  ],
  [
    'a port twice',
    { endpoint: { ports: [port(80), port(80)] } },
    'EndpointSpec: duplicate published ports provided: 80',
    'EndpointSpec.Ports',
  ],
  [
    'ingress with dnsrr',
    { endpoint: { mode: 1, ports: [port(80)] } },
    "EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
  ],
  [
    'a mount point twice',
    withContainer({
      mounts: [
        { type: 2, target: '/t' },
        { type: 2, target: '/t' },
      ],
    }),
    'ContainerSpec: duplicate mount point: /t',
  ],
  [
    'a relative mount target',
    withContainer({ mounts: [{ type: 2, target: 't' }] }),
    'invalid mount target, must be an absolute path: t',
  ],
  [
    'a relative bind source',
    withContainer({ mounts: [{ type: 0, source: 'x', target: '/t' }] }),
    'invalid bind mount source, must be an absolute path: x',
  ],
  [
    'a template in a subpath',
    withContainer({ mounts: [{ type: 1, source: 'v', target: '/t', volume: { subpath: '{{.Task.Slot}}' } }] }),
    "the subpath {{.Task.Slot}} cannot be a template; put the template into the volume's name",
  ],
  [
    'a cluster volume',
    withContainer({ mounts: [{ type: 4, source: 'v', target: '/t' }] }),
    'cluster volumes are not supported: there are no CSI plugins; use a volume with a driver instead',
  ],
  [
    'a health interval of a nanosecond',
    withContainer({ healthCheck: { intervalNs: 1 } }),
    'ContainerSpec: Interval in HealthConfig cannot be less than 1ms',
  ],
  [
    'a secret that is not there',
    withContainer({ secrets: [{ objectId: 'x', objectName: 'nosuch', file: { name: 'f' } }] }),
    'secret not found: nosuch',
    'TaskTemplate.ContainerSpec.Secrets',
  ],
  [
    'two secrets in one file',
    withContainer({
      secrets: [
        { objectId: 'x', objectName: 'a', file: { name: 'f' } },
        { objectId: 'y', objectName: 'b', file: { name: 'f' } },
      ],
    }),
    "secret references 'a' and 'b' have a conflicting target: 'f'",
  ],
  [
    'a config that is not there',
    withContainer({ configs: [{ objectId: 'x', objectName: 'nosuch', file: { name: 'f' } }] }),
    'config not found: nosuch',
  ],
  ['a network that is not there', withTask({ networks: [{ target: 'nosuch' }] }), 'network nosuch not found'],
  [
    'the ingress network',
    withTask({ networks: [{ target: 'ingress' }] }),
    'Service cannot be explicitly attached to the ingress network "ingress"',
  ],
]

test('a bad service is refused and nothing is written', async (context) => {
  const cluster = await started()
  for (const [name, changes, message, field] of BAD_SPECS) {
    await context.test(name, async () => {
      const error = await failure(cluster.control.createService({ spec: serviceSpec('web', changes) }, call))
      assert.equal(error.message, message)
      if (field !== undefined) assert.equal(error.facts['field'], field)
      assert.equal(
        cluster.store.view((view) => view.count('service')),
        0,
      )
    })
  }
  await cluster.stop()
})

async function started(): Promise<TestCluster> {
  const cluster = await startCluster()
  await cluster.addNode(makeNode('n1'))
  return cluster
}

async function failure(promise: Promise<unknown>): Promise<EssaimError> {
  try {
    await promise
  } catch (error) {
    assert.ok(error instanceof EssaimError, String(error))
    return error
  }
  throw new Error('it was accepted')
}

async function create(cluster: TestCluster, name: string, changes: Changes = {}): Promise<Service> {
  const { service } = await cluster.control.createService({ spec: serviceSpec(name, changes) }, call)
  await cluster.settle()
  return cluster.control.getService({ reference: service?.id ?? '' }, call)
}

async function update(
  cluster: TestCluster,
  name: string,
  changes: Changes,
  more: {
    readonly version?: number
    readonly rollback?: boolean
    readonly toVersion?: number
    readonly from?: string
  } = {},
): Promise<Service> {
  const version = more.version ?? (await cluster.control.getService({ reference: name }, call)).meta?.version ?? 0
  await cluster.control.updateService(
    {
      reference: name,
      version,
      spec: serviceSpec(name, changes),
      rollback: more.rollback ?? false,
      toVersion: more.toVersion,
      registryAuthFrom: more.from ?? '',
    },
    call,
  )
  await cluster.settle()
  return cluster.control.getService({ reference: name }, call)
}

test('ports conflict between services, but not host-mode ports with each other', async () => {
  const cluster = await started()
  const web = await create(cluster, 'web', { endpoint: { ports: [port(8080)] } })
  await create(cluster, 'host', { endpoint: { ports: [port(9090, { mode: 1 })] } })
  await create(cluster, 'host2', { endpoint: { ports: [port(9090, { mode: 1 })] } })
  const taken = `port '8080' is already in use by service 'web' (${web.id}) as an ingress port`
  assert.equal((await failure(create(cluster, 'x', { endpoint: { ports: [port(8080)] } }))).message, taken)
  assert.equal((await failure(create(cluster, 'x', { endpoint: { ports: [port(8080, { mode: 1 })] } }))).message, taken)
  assert.match(
    (await failure(create(cluster, 'x', { endpoint: { ports: [port(9090)] } }))).message,
    /as a host-published port$/,
  )
  await create(cluster, 'udp', { endpoint: { ports: [port(8080, { protocol: 1 })] } })
  await update(cluster, 'web', { endpoint: { ports: [port(8080)] } })
  await cluster.stop()
})

test('updates with another name, another mode or an old version are refused', async () => {
  const cluster = await started()
  const web = await create(cluster, 'web')
  assert.equal(
    (await failure(create(cluster, 'web'))).message,
    'name conflicts with an existing object: service web already exists',
  )
  assert.equal(
    (await failure(update(cluster, 'web', { annotations: { name: 'other' } }))).message,
    'renaming services is not supported',
  )
  assert.equal(
    (await failure(update(cluster, 'web', { mode: { mode: { $case: 'global', value: {} } } }))).message,
    'service mode change is not allowed',
  )
  await update(cluster, 'web', withContainer({ env: ['A=b'] }))
  assert.equal(
    (await failure(update(cluster, 'web', {}, { version: web.meta?.version ?? 0 }))).message,
    'update out of sequence',
  )
  assert.equal((await failure(update(cluster, 'nosuch', {}, { version: 1 }))).message, 'service nosuch not found')
  await cluster.stop()
})

test('rollback swaps the two specs, and their versions', async () => {
  const cluster = await started()
  const first = await create(cluster, 'web', withContainer({ image: 'one' }))
  assert.equal(
    (await failure(update(cluster, 'web', {}, { rollback: true }))).message,
    `service ${first.id} does not have a previous spec`,
  )
  const second = await update(cluster, 'web', withContainer({ image: 'two' }))
  assert.notEqual(second.specVersion, first.specVersion)
  const back = await update(cluster, 'web', {}, { rollback: true })
  const images = [back.spec, back.previousSpec].map((spec) =>
    spec?.task?.runtime?.$case === 'container' ? spec.task.runtime.value.image : '',
  )
  assert.deepEqual(images, ['one', 'two'])
  assert.equal(back.specVersion, first.specVersion)
  assert.equal(back.updateStatus?.message, 'manually requested rollback')
  await cluster.stop()
})

test('an update without changes replaces the previous spec, and the history keeps the earlier one', async () => {
  const cluster = await started()
  await create(cluster, 'web', withContainer({ image: 'one' }))
  const previousImages: (string | undefined)[] = []
  for (const image of ['one', 'two', 'two']) {
    const { previousSpec } = await update(cluster, 'web', withContainer({ image }))
    previousImages.push(containerOf(previousSpec)?.image)
  }
  assert.deepEqual(previousImages, ['one', 'one', 'two'])
  const restored = await update(cluster, 'web', {}, { toVersion: 1 })
  assert.equal(containerOf(restored.spec)?.image, 'one')
  await cluster.stop()
})

test('repeating an unfinished update keeps the previous spec', async () => {
  const cluster = await started()
  const withPorts = (...ports: readonly number[]): Changes => ({
    ...withContainer({ image: 'two' }),
    endpoint: { ports: ports.map((published) => port(published)) },
  })
  const { id } = await create(cluster, 'web', withContainer({ image: 'one' }))
  await update(cluster, 'web', withPorts(81, 82))
  for (const state of [UpdateState.UPDATING, UpdateState.PAUSED]) {
    const updateStatus = { state, startedAtMs: 0, completedAtMs: 0, message: '' }
    await cluster.store.update((view) => view.update('service', { ...view.get('service', id)!, updateStatus }))
    // Clients send sets in random order.
    const again = await update(cluster, 'web', withPorts(82, 81))
    assert.equal(containerOf(again.previousSpec)?.image, 'one')
  }
  await cluster.stop()
})

test('an update of a job runs it again', async () => {
  const cluster = await started()
  const mode: Changes = { mode: { mode: { $case: 'replicatedJob', value: { maxConcurrent: 1, totalCompletions: 1 } } } }
  assert.equal((await create(cluster, 'job', mode)).jobStatus?.iteration, 0)
  assert.equal((await update(cluster, 'job', mode)).jobStatus?.iteration, 1)
  await cluster.stop()
})

test('registry credentials survive updates and are never returned', async () => {
  const cluster = await started()
  const shown = await create(cluster, 'web', withContainer({ registryAuth: 'secret-1' }))
  assert.doesNotMatch(JSON.stringify(shown), /secret-1/)
  const kept = (): string => {
    const runtime = cluster.store.view((view) => view.byName('service', 'web')[0])?.spec?.task?.runtime
    return runtime?.$case === 'container' ? runtime.value.registryAuth : ''
  }
  await update(cluster, 'web', withContainer({ env: ['A=b'] }))
  assert.equal(kept(), 'secret-1')
  await update(cluster, 'web', withContainer({ registryAuth: 'secret-2' }))
  await update(cluster, 'web', {}, { from: 'previous-spec' })
  assert.equal(kept(), 'secret-1')
  await cluster.addTask(cluster.store.view((view) => view.byName('service', 'web')[0]) as Service, 1)
  assert.doesNotMatch(JSON.stringify(await cluster.control.listTasks({ filters: {} }, call)), /secret-/)
  await cluster.stop()
})

test('secrets: limits and names are checked, only labels change, used ones cannot be removed, data is never returned', async () => {
  const cluster = await started()
  const secret = (name: string, data = 'hush', labels = {}): SecretSpec =>
    SecretSpec.fromPartial({ annotations: { name, labels }, data: Buffer.from(data) })
  const created = await cluster.control.createSecret({ spec: secret('key') }, call)
  assert.equal(created.spec?.data.length, 0)
  assert.equal((await cluster.control.listSecrets({ filters: {} }, call)).secrets[0]?.spec?.data.length, 0)
  const refusals: readonly [SecretSpec, string][] = [
    [secret('key'), 'secret key already exists'],
    [
      secret('a b'),
      'invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]',
    ],
    [secret('big', 'x'.repeat(512_000)), 'secret data must be larger than 0 and less than 512000 bytes'],
    [secret('none', ''), 'secret data must be larger than 0 and less than 512000 bytes'],
  ]
  for (const [spec, message] of refusals)
    assert.equal((await failure(cluster.control.createSecret({ spec }, call))).message, message)
  const version = created.meta?.version ?? 0
  assert.equal(
    (await failure(cluster.control.updateSecret({ reference: 'key', version, spec: secret('key', 'other') }, call)))
      .message,
    'only updates to Labels are allowed',
  )
  const labeled = await cluster.control.updateSecret(
    { reference: 'key', version, spec: secret('key', '', { a: 'b' }) },
    call,
  )
  assert.deepEqual(labeled.spec?.annotations?.labels, { a: 'b' })
  await create(
    cluster,
    'user',
    withContainer({ secrets: [{ objectId: created.id, objectName: 'key', file: { name: 'f' } }] }),
  )
  assert.equal(
    (await failure(cluster.control.removeSecret({ reference: 'key', force: false }, call))).message,
    "secret 'key' is in use by the following service: user",
  )
  await cluster.control.removeService({ reference: 'user', force: false }, call)
  await cluster.control.removeSecret({ reference: 'key', force: false }, call)
  await cluster.stop()
})

test('networks: names, overlaps and drivers are checked, and used ones cannot be removed', async () => {
  const cluster = await started()
  const make = (name: string, changes: Parameters<typeof NetworkSpec.fromPartial>[0] = {}) =>
    cluster.control.createNetwork({ spec: NetworkSpec.fromPartial({ annotations: { name }, ...changes }) }, call)
  const { id } = await make('back', { ipam: { configs: [{ subnet: '10.50.0.0/24' }] } })
  await cluster.settle()
  const refusals: readonly [string, Parameters<typeof NetworkSpec.fromPartial>[0], RegExp][] = [
    ['back', {}, /^network with name back already exists$/],
    [
      'x',
      { ipam: { configs: [{ subnet: '10.50.0.128/25' }] } },
      /^invalid pool request: Pool overlaps with other one on this address space/,
    ],
    ['x', { ipam: { configs: [{ subnet: '10.51.0.0/24', gateway: '10.52.0.1' }] } }, /does not contain gateway/],
    ['x', { ipam: { configs: [{ subnet: 'fd00::/64' }] } }, /needs IPv6 to be enabled$/],
    [
      'x',
      { ipv6: true, ipam: { configs: [{ subnet: 'fd00::/64' }, { subnet: 'fd01::/64' }] } },
      /has one subnet of IPv4 and one of IPv6$/,
    ],
    [
      'x',
      { ipv6: true, ipam: { configs: [{ subnet: 'fd00::/64', gateway: 'fd00::9' }] } },
      /which may be assigned to a task$/,
    ],
    ['x', { ipv6: true, ingress: true }, /^the ingress network has no IPv6/],
    ['x', { driver: { name: 'macvlan' } }, /needs --config-from/],
    ['x', { driver: { name: 'host' } }, /^network driver 'host' cannot span the cluster/],
    ['x', { configFrom: 'settings' }, /^an overlay has the same settings/],
    ['x', { ingress: true }, /^ingress network \(.*\) is already present$/],
    [
      'x',
      { annotations: { name: 'x', labels: { 'com.docker.swarm.predefined': 'true' } } },
      /cannot be applied by users$/,
    ],
  ]
  for (const [name, changes, message] of refusals) assert.match((await failure(make(name, changes))).message, message)
  const web = await create(cluster, 'web', withTask({ networks: [{ target: 'back' }] }))
  assert.equal(
    (await failure(cluster.control.removeNetwork({ reference: 'back', force: false }, call))).message,
    `network ${id} is in use by service ${web.id} (web)`,
  )
  assert.match(
    (await failure(cluster.control.removeNetwork({ reference: 'host', force: false }, call))).message,
    /is a swarm predefined network and cannot be removed$/,
  )
  const { networks } = await cluster.control.listNetworks({ filters: {} }, call)
  assert.deepEqual(networks.map((network) => network.spec?.annotations?.name).sort(), ['back', 'ingress'])
  await cluster.stop()
})

test('lists apply known filters and refuse unknown ones', async () => {
  const cluster = await started()
  const web = await create(cluster, 'web', { annotations: { name: 'web', labels: { tier: 'front' } } })
  await create(cluster, 'worker', { mode: { mode: { $case: 'global', value: {} } } })
  const names = async (filters: Record<string, string[]>): Promise<readonly string[]> => {
    const request = { filters: Object.fromEntries(Object.entries(filters).map(([key, values]) => [key, { values }])) }
    const { services } = await cluster.control.listServices(request, call)
    return services.map((service) => service.spec?.annotations?.name ?? '').sort()
  }
  assert.deepEqual(await names({ name: ['w'] }), ['web', 'worker'])
  assert.deepEqual(await names({ name: ['we'] }), ['web'])
  assert.deepEqual(await names({ id: [web.id.slice(0, 9)] }), ['web'])
  assert.deepEqual(await names({ label: ['tier=front'] }), ['web'])
  assert.deepEqual(await names({ label: ['tier=back'] }), [])
  assert.deepEqual(await names({ mode: ['global'] }), ['worker'])
  assert.equal((await failure(names({ colour: ['red'] }))).message, "invalid filter 'colour'")
  await cluster.addTask(web, 1)
  await cluster.settle()
  const tasks = async (filters: Record<string, string[]>): Promise<number> => {
    const request = { filters: Object.fromEntries(Object.entries(filters).map(([key, values]) => [key, { values }])) }
    return (await cluster.control.listTasks(request, call)).tasks.length
  }
  assert.deepEqual(
    [
      await tasks({ service: ['web'] }),
      await tasks({ service: ['worker'] }),
      await tasks({ node: ['n1'] }),
      await tasks({ 'desired-state': ['running'] }),
      await tasks({ '_up-to-date': ['true'], service: ['web'] }),
    ],
    [1, 0, 1, 1, 1],
  )
  await cluster.stop()
})

test('a watch is established, then shows what changes, without secrets', async () => {
  const cluster = await started()
  const gone = new AbortController()
  const events: WatchEvent[] = []
  const watching = cluster.control.watch(
    { kinds: ['secret', 'service'], afterStoreIndex: 0 },
    { write: async (event) => void events.push(event) },
    { ...call, signal: gone.signal },
  )
  await cluster.settle()
  await cluster.control.createSecret(
    { spec: SecretSpec.fromPartial({ annotations: { name: 'key' }, data: Buffer.from('hush') }) },
    call,
  )
  await create(cluster, 'web')
  await cluster.settle()
  gone.abort()
  await watching
  assert.equal(events[0]?.established, true)
  assert.deepEqual(
    events.slice(1, 3).map((event) => event.action?.target?.$case),
    ['secret', 'service'],
  )
  const [, created] = events
  assert.equal(created?.action?.target?.$case === 'secret' && created.action.target.value.spec?.data.length, 0)
  await cluster.stop()
})
