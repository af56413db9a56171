/** What `essaim migrate` plans for swarms whose nodes have volumes of the same names. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { ContainerSummary, Mount } from '../../../src/shared/api-types/containers.ts'
import type { ServiceSpec } from '../../../src/shared/api-types/swarm.ts'
import type { SwarmVolume, Volume } from '../../../src/shared/api-types/volumes.ts'
import {
  sourceKey,
  targetKey,
  type DataItem,
  type NamedMachine,
  type DataMeasurement,
  type OldService,
} from '../../../src/cli/migrate/model.ts'
import { writesTo } from '../../../src/cli/migrate/plan/paths.ts'
import type { MigrationInput } from '../../../src/cli/migrate/plan/input.ts'
import { planMigration } from '../../../src/cli/migrate/plan/index.ts'
import { findToken } from '../../kit/consent.ts'

const machine = (id: string, more: Partial<NamedMachine> = {}): NamedMachine => ({
  ...{
    id,
    hostname: id,
    address: id,
    role: 'worker',
    architecture: 'x86_64',
    labels: {},
    engineLabels: {},
    isActive: true,
  },
  ...more,
})
const OLD = ['old1', 'old2', 'old3']
const VOLUMES = ['a', 'b', 'a1', 'a2', 'a3', 'nfs'].map(
  (Name) => ({ Name, Driver: 'local', Options: Name === 'nfs' ? { device: ':/export' } : null }) as Volume,
)
const volume = (Source: string): Mount => ({ Type: 'volume', Source, Target: `/${Source}` })
const directory = (Source: string): Mount => ({ Type: 'bind', Source, Target: '/directory' })

function service(
  name: string,
  nodes: readonly string[],
  task: NonNullable<ServiceSpec['TaskTemplate']>,
  firstSlot = 1,
): OldService {
  const spec = { Name: name, TaskTemplate: task, Mode: { Replicated: { Replicas: nodes.length } } }
  const tasks = nodes.map((node, at) => ({ node, slot: at + firstSlot, isRunning: true, container: undefined }))
  return {
    name,
    stack: name,
    spec,
    tasks,
    differences: [],
    original: { kind: 'swarm', id: name, name, spec, nodes, running: nodes.length },
  }
}
const mounting = (name: string, nodes: readonly string[], ...Mounts: Mount[]): OldService =>
  service(name, nodes, { ContainerSpec: { Mounts } })

function plan(
  services: readonly OldService[],
  {
    nodes = 3,
    volumes = [] as SwarmVolume[],
    ...input
  }: Partial<MigrationInput> & { nodes?: number; volumes?: SwarmVolume[] } = {},
) {
  return planMigration({
    survey: {
      nodes: OLD.map((id) => ({
        ...machine(id, { engineLabels: { zone: id } }),
        found: { volumes: VOLUMES, running: [] },
      })),
      ...{ services, networks: new Map([['back', { request: { Driver: 'overlay' }, differences: [] }]]), files: [] },
    },
    destination: {
      nodes: ['new1', 'new2', 'new3'].slice(0, nodes).map((id) => machine(id)),
      services: [],
      volumes,
      networks: [],
      files: [],
    },
    ...{ names: [], moved: [], owned: [], nodePairs: [], copiesDirectories: true, kept: [], confirmed: [], ...input },
  })
}

test("a plan is refused, or each task's data has a place of its own and overwrites nothing", async () => {
  const sketch = fc.tuple(fc.array(fc.constantFrom(...OLD), { minLength: 1, maxLength: 3 }), fc.subarray(['a', 'b']))
  const present = fc.subarray(['a@new1', 'a@new2', 'b@new1'], { maxLength: 1 })
  let accepted = 0
  await fc.assert(
    fc.property(
      fc.array(sketch, { minLength: 1, maxLength: 3 }),
      fc.integer({ min: 1, max: 3 }),
      present,
      (sketches, nodes, existing) => {
        const services = sketches.map(([on, names], at) => mounting(`s${at}`, on, ...names.map(volume)))
        const volumes = existing.map((key) => ({ Name: key[0], NodeID: key.slice(2) }) as SwarmVolume)
        const { problems, data, services: planned } = plan(services, { nodes, volumes })
        if (problems.length > 0) return
        accepted += 1
        const used = new Set(
          sketches.flatMap(([on, names]) => on.flatMap((from) => names.map((source) => sourceKey({ source, from })))),
        )
        assert.deepEqual(data.map(sourceKey).sort(), [...used].sort())
        assert.equal(new Set(data.map(targetKey)).size, data.length)
        assert.ok(data.every(({ target }) => !volumes.some(({ Name }) => Name === target)))
        for (const [at, [on, names]] of sketches.entries()) {
          const holders = new Set(
            data.filter(({ from, source }) => on.includes(from) && names.includes(source)).map(({ to }) => to),
          )
          assert.deepEqual(new Set(planned[at]!.nodes), holders)
          // The scheduler spreads replicas, so those that have shared a volume need a constraint.
          if (holders.size > 0 && holders.size < Math.min(on.length, nodes))
            assert.notDeepEqual(planned[at]!.spec.TaskTemplate?.Placement?.Constraints, [])
        }
      },
    ),
    { numRuns: 300 },
  )
  assert.ok(accepted > 30)
})

test('constraints follow the nodes, and labels of engines become labels of nodes', () => {
  const Constraints = ['node.hostname==OLD2', 'node.id != old1', 'engine.labels.zone == old2']
  const { services, nodeLabels, problems } = plan([service('db', ['old2'], { Placement: { Constraints } })], {
    nodePairs: ['old2=new3', 'old1=new1'],
  })
  assert.deepEqual(problems, [])
  assert.deepEqual(services[0]!.spec.TaskTemplate?.Placement?.Constraints, [
    'node.hostname == new3',
    'node.id != new1',
    'node.labels.zone == old2',
  ])
  assert.deepEqual(nodeLabels.get('new3'), { zone: 'old2' })
})

test('the volumes of slots with a gap go to the slots of the new service', () => {
  const { data } = plan([
    service('db', ['old1', 'old2'], { ContainerSpec: { Mounts: [volume('a{{.Task.Slot}}')] } }, 2),
  ])
  assert.deepEqual(
    data.map(({ source, target }) => `${source} ${target}`),
    ['a2 a1', 'a3 a2'],
  )
})

test('a directory of the system is never copied', () => {
  for (const path of [
    '/',
    '/etc',
    '/etc/',
    '/proc',
    '/var/run/docker.sock',
    '/etc/localtime',
    '/var/lib/docker/containers',
  ])
    assert.deepEqual(plan([mounting('agent', ['old1'], directory(path))]).data, [], path)
})

const measured = (onTarget: NonNullable<DataMeasurement['onTarget']>) =>
  new Map([['/srv@old1', { bytes: 1, isEmpty: false, isFile: false, onTarget }]])
const onBack = (name: string): OldService => service(name, ['old1'], { Networks: [{ Target: 'back' }] })
const REFUSALS: readonly (readonly [string, readonly OldService[], Partial<MigrationInput>, RegExp])[] = [
  [
    'a stack that shares a network with one that stays',
    [onBack('a'), onBack('b')],
    { names: ['a'] },
    /b uses the network back too/,
  ],
  [
    'a directory without consent',
    [mounting('a', ['old1'], directory('/srv'))],
    { copiesDirectories: false, measurements: measured('nothing') },
    /--host-folders/,
  ],
  [
    'a directory that has files on the new node',
    [mounting('a', ['old1'], directory('/srv'))],
    { measurements: measured('files') },
    /exists on new1 too/,
  ],
  [
    "a directory that would go into another node's directory",
    [mounting('a', ['old1'], directory('/srv')), mounting('b', ['old2'], directory('/srv/db'))],
    { nodePairs: ['old1=new1', 'old2=new1'] },
    /\/srv\/db on old2 would go into the directory \/srv on old1/,
  ],
  [
    'a shared volume that would become two',
    [
      service('a', ['old1'], { ContainerSpec: { Mounts: [volume('a{{.Task.Slot}}')] } }, 2),
      mounting('b', ['old1'], volume('a2')),
    ],
    {},
    /would each get their own/,
  ],
  [
    'a volume that is named after its task',
    [mounting('a', ['old1'], volume('{{.Task.ID}}'))],
    {},
    /write a fixed name/,
  ],
  [
    'a service without tasks whose volume is on several nodes',
    [mounting('a', [], volume('a'))],
    {},
    /which node has its data/,
  ],
  [
    'data on a node that does not meet the constraints',
    [
      service('a', ['old1'], {
        ContainerSpec: { Mounts: [volume('a')] },
        Placement: { Constraints: ['node.role == manager'] },
      }),
    ],
    {},
    /does not meet/,
  ],
]
for (const [name, services, input, expected] of REFUSALS)
  test(`${name} is refused`, () => assert.match(plan(services, input).problems.join('\n'), expected))

test('a container that mounts a directory above can write to a directory, unless it mounts the system', () => {
  const paths = ['/srv', '/srv/db', '/srv/db/logs', '/srv/d', '/srv/db2', '/', '']
  const item = { kind: 'folder', source: '/srv/db' } as DataItem
  assert.deepEqual(
    paths.filter((Source) => writesTo({ Mounts: [{ Source, RW: true }] } as unknown as ContainerSummary, item)),
    paths.slice(0, 3),
  )
})

test('a global service does not start on further nodes with empty volumes', () => {
  const old = mounting('db', ['old1'], volume('a'))
  const constraintsOn = (nodes: number) =>
    plan([{ ...old, spec: { ...old.spec, Mode: { Global: {} } } }], { nodes }).services[0]!.spec.TaskTemplate?.Placement
      ?.Constraints
  assert.deepEqual(constraintsOn(3), ['node.id == new1'])
  assert.deepEqual(constraintsOn(1), [])
})

test('a second run gives a global service the same constraints as the first', () => {
  const old = mounting('db', ['old1', 'old2'], volume('a'))
  const services = [{ ...old, spec: { ...old.spec, Mode: { Global: {} } } }]
  const volumes = ['new1', 'new2'].map((NodeID) => ({ Name: 'a', NodeID }) as SwarmVolume)
  for (const nodes of [2, 3]) {
    const second = plan(services, { nodes, volumes, owned: ['a@new1', 'a@new2'] })
    assert.deepEqual([second.problems, second.services], [[], plan(services, { nodes }).services])
    assert.equal(second.notes.join().includes('gets a constraint'), nodes === 3)
  }
})

test("a directory among Docker's volumes is data", () =>
  assert.equal(plan([mounting('db', ['old1'], directory('/var/lib/docker/volumes/db/_data'))]).data.length, 1))

test("a local volume of the new cluster does not take the place of a file server's", () => {
  const problemsWith = (Options: SwarmVolume['Options']) =>
    plan([mounting('a', ['old1'], volume('nfs'))], {
      volumes: [{ Name: 'nfs', Driver: 'local', Options } as SwarmVolume],
    }).problems
  assert.match(problemsWith({}).join(), /has a volume nfs already/)
  assert.deepEqual(problemsWith({ device: ':/export' }), [])
})

test('the plan names a copy of an earlier run that it overwrites', () => {
  const volumes = [{ Name: 'a', NodeID: 'new1' } as SwarmVolume]
  const { notes, problems } = plan([mounting('a', ['old1'], volume('a'))], { volumes, owned: ['a@new1'] })
  assert.deepEqual(problems, [])
  assert.match(notes.join(), /the volume a of an earlier run is overwritten/)
})

const RULE = {
  'traefik.http.routers.web.rule': 'Host(`a.example`)',
  'traefik.http.services.web.loadbalancer.server.port': '80',
}

interface Site {
  readonly labels?: Readonly<Record<string, string>>
  readonly values?: Readonly<Record<string, string>>
  readonly ports?: NonNullable<ServiceSpec['EndpointSpec']>['Ports']
  readonly network?: string
  readonly confirmed?: readonly string[]
}

function listSiteProblems({
  labels,
  values,
  ports = [{ TargetPort: 80, PublishedPort: 80 }],
  network = 'back',
  confirmed = [],
}: Site): string {
  const proxy = service('proxy', ['old1'], { ContainerSpec: { Image: 'traefik:v3' }, Networks: [{ Target: network }] })
  const web = onBack('web')
  const services = [
    { ...proxy, spec: { ...proxy.spec, EndpointSpec: { Ports: ports } } },
    { ...web, spec: { ...web.spec, Labels: { ...RULE, ...labels } } },
  ]
  const traefik = { name: 'proxy', values: { 'providers.swarm': 'true', ...values } }
  const routing = {
    traefik,
    isIngressEnabled: false,
    ingressPorts: { http: 80, https: 443 },
    importedMiddlewares: ['old'],
  }
  return plan(services, { routing, confirmed }).problems.join('\n')
}

test('sites move without a question only if a stranger has reached them on port 80 before', async () => {
  const host = fc.constantFrom('', '127.0.0.1', '10.8.0.1')
  const port = fc.constantFrom(80, 8080)
  const ports = fc.array(fc.record({ HostIP: host, PublishedPort: port, TargetPort: port }), { maxLength: 2 })
  const sketches = fc.record({
    host,
    port,
    ports,
    name: fc.constantFrom('web', 'vpn'),
    network: fc.constantFrom('back', 'host'),
  })
  await fc.assert(
    fc.property(sketches, (sketch) => {
      const site = { ...sketch, values: { [`entrypoints.${sketch.name}.address`]: `${sketch.host}:${sketch.port}` } }
      const publicPorts = sketch.ports.filter(({ HostIP, PublishedPort }) => HostIP === '' && PublishedPort === 80)
      const reached = sketch.network === 'host' ? [80] : publicPorts.map(({ TargetPort }) => TargetPort)
      const wasOpen = sketch.host === '' && reached.includes(sketch.port)
      assert.match(listSiteProblems(site), wasOpen ? /^$/ : /whole network; to accept that, add --confirm \w+$/)
      if (!wasOpen) assert.equal(listSiteProblems({ ...site, confirmed: [findToken(listSiteProblems(site))] }), '')
    }),
    { numRuns: 300 },
  )
})

const guardedBy = (option: string, value: string): Site => ({
  labels: { 'traefik.http.routers.web.middlewares': 'guard', [`traefik.http.middlewares.guard.${option}`]: value },
})
const SITES: Readonly<Record<string, readonly [Site, RegExp]>> = {
  'HTTPS that was not published': [
    { values: { 'entrypoints.web.address': ':80', 'entrypoints.websecure.address': ':443' } },
    /takes HTTPS only from other containers/,
  ],
  'labels that Traefik has not read': [
    { values: { 'providers.swarm': 'false' } },
    /no running Traefik serves .*--confirm/,
  ],
  'a route with digestauth': [guardedBy('digestauth.users', 'a:b:c'), /digestauth.*--confirm/],
  "a route whose users are in Traefik's container": [guardedBy('basicauth.usersfile', '/users'), /create a secret/],
  'a route on a private entry point': [
    { labels: { 'traefik.http.routers.web.entrypoints': 'vpn' } },
    /entry point that does not exist.*--confirm/,
  ],
}
for (const [name, [site, expected]] of Object.entries(SITES))
  test(`the plan asks about ${name}`, () => assert.match(listSiteProblems(site), expected))

test('a route may use a middleware that the cluster has imported earlier', () =>
  assert.equal(listSiteProblems({ labels: { 'traefik.http.routers.web.middlewares': 'old@file' } }), ''))

test('each replica takes its anonymous volume along, as the volume of its slot', () => {
  const web = mounting('web', ['old1', 'old2'])
  const tasks = web.tasks.map((task, at) => {
    const Mounts = [{ Type: 'volume', Name: `a${at + 1}`, Destination: '/uploads', RW: true }]
    return { ...task, container: { Mounts } as unknown as NonNullable<typeof task.container> }
  })
  const { data, services } = plan([{ ...web, tasks }])
  assert.deepEqual(
    data.map(({ source, target }) => `${source} ${target}`),
    ['a1 web.uploads.1', 'a2 web.uploads.2'],
  )
  assert.equal(services[0]?.spec.TaskTemplate?.ContainerSpec?.Mounts?.[0]?.Source, 'web.uploads.{{.Task.Slot}}')
})
