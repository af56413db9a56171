import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Mount, MountType, NodeState, Service, TaskState, type Task } from '../../../../proto/gen/objects.ts'
import { applyVolumeOptions } from '../../../../src/manager/control/volume-options.ts'
import { createDatabaseHandlers } from '../../../../src/manager/volumes/database-calls.ts'
import {
  describeLostData,
  keepExistingSharing,
  listSharingServers,
  withNeededSharing,
} from '../../../../src/manager/volumes/databases.ts'
import { listDirectoryNames } from '../../../../src/manager/volumes/directories.ts'
import { bindingOf } from '../../../../src/manager/volumes/index.ts'
import { checkMountDrivers } from '../../../../src/manager/volumes/mount-drivers.ts'
import { formatLags } from '../../../../src/manager/volumes/status.ts'
import { volumeWarnings } from '../../../../src/manager/volumes/warnings.ts'
import { mayBeUnsaved } from '../../../../src/manager/volumes/writers.ts'
import { node, storeWith, task, volume, type World } from './world.ts'

type Options = NonNullable<Parameters<typeof Mount.fromPartial>[0]['volume']>

const NFS = { driverOptions: { type: 'nfs', device: ':/db', o: 'addr=192.0.2.9' } }
const REPLICATED = { driverName: 'replicated' }

function server(
  name: string,
  options: Options = {},
  {
    replicas = 1,
    source = 'data',
    ...container
  }: {
    replicas?: number
    source?: string
    image?: string
    args?: string[]
    env?: string[]
  } = {},
): Service {
  const mounts = [{ type: MountType.VOLUME, source, target: '/var/lib/postgresql/data', volume: options }]
  return Service.fromPartial({
    id: name,
    spec: {
      annotations: { name },
      mode: { mode: { $case: 'replicated', value: { replicas } } },
      task: { runtime: { $case: 'container', value: { image: 'postgres', mounts, ...container } } },
    },
  })
}

const onNfs = server('db', NFS)
const running = task(onNfs, 1, { nodeId: 'a' })
const waiting = (service: Service, sharesDatabase = false): Task => task(service, 2, { sharesDatabase })

const REMOTE_CASES: Readonly<Record<string, readonly [Task, World, RegExp]>> = {
  'a second replica waits for the server on another node': [
    waiting(onNfs),
    {},
    /^database in use by db\.1.*scale db=1/,
  ],
  'another volume of the same share is the same database': [
    waiting(server('new', NFS, { source: 'other' })),
    {},
    /service rm db/,
  ],
  'a server on a node that is down still counts': [
    waiting(onNfs),
    { nodes: [node('a', { state: NodeState.DOWN })] },
    /essaim node rm --force a/,
  ],
  'a server that has ended does not count': [
    waiting(onNfs),
    { tasks: [task(onNfs, 1, { nodeId: 'a', status: { state: TaskState.FAILED } })] },
    /^$/,
  ],
  'another directory of the share is another database': [
    waiting(server('new', NFS, { env: ['PGDATA=/var/lib/postgresql/data/new'] })),
    {},
    /^$/,
  ],
  'a sidecar does not wait': [waiting(server('dump', NFS, { args: ['pg_dumpall'] })), {}, /^$/],
  'a service that shared at the upgrade does not wait': [waiting(onNfs, true), {}, /^$/],
}

for (const [sentence, [pending, world, expected]] of Object.entries(REMOTE_CASES))
  test(`on a file server, ${sentence}`, async () => {
    const store = await storeWith({ services: [onNfs], tasks: [running], ...world })
    assert.match(
      store.view((view) => bindingOf(view, pending).waitsFor ?? ''),
      expected,
    )
  })

test('a second server waits on the volume of a plugin too, which every node may reach', async () => {
  const onPlugin = server('db', { driverName: 'ceph' })
  const store = await storeWith({ services: [onPlugin], tasks: [task(onPlugin, 1, { nodeId: 'a' })] })
  assert.match(store.view((view) => bindingOf(view, waiting(onPlugin))).waitsFor ?? '', /^database in use by db\.1/)
})

test('a replica of a database that already has data is not held back as a second one', async () => {
  const db = server('db', {}, { replicas: 2 })
  const store = await storeWith({
    services: [db],
    volumes: [volume('data@a', { db: [1] }), volume('data@b', { db: [2] })],
  })
  const { nodeId, waitsFor } = store.view((view) => bindingOf(view, waiting(db)))
  assert.deepEqual([nodeId, waitsFor], ['b', undefined])
})

test('replicas of a database never join one directory, as those of other programs do', () => {
  const listJoined = (image: string) => listDirectoryNames(server('db', {}, { replicas: 2, image }))
  assert.deepEqual(['postgres', 'nginx'].map(listJoined), [[], ['data']])
})

test('servers that share a volume at the upgrade keep the permission until one replica is left, and are reported', async () => {
  const two = server('two', {}, { replicas: 2 })
  const single = server('single', {}, { source: 'own' })
  const dump = server('dump', {}, { source: 'own', args: ['pg_dumpall'] })
  const tasks = [task(two, 2, { nodeId: 'a' }), ...[two, single, dump].map((each) => task(each, 1, { nodeId: 'a' }))]
  const store = await storeWith({ services: [two, single, dump], tasks })
  await store.update(keepExistingSharing)
  store.view((view) => {
    assert.deepEqual(
      [...view.list('service')].filter((each) => each.keepsSharing).map(({ id }) => id),
      ['two'],
    )
    assert.deepEqual(
      listSharingServers(view).map((group) => group.length),
      [2],
    )
    const keeps = (replicas: number) =>
      withNeededSharing(view, { ...server('two', {}, { replicas }), keepsSharing: true }).keepsSharing
    assert.deepEqual([keeps(3), keeps(1)], [true, undefined])
  })
})

test('replicas on one replicated volume are warned: a database runs once, and other programs share its files', async () => {
  const store = await storeWith({})
  const warn = (image: string) =>
    store.view((view) => volumeWarnings(view, server('db', REPLICATED, { replicas: 2, image })).join())
  assert.match(warn('postgres'), /only one replica runs/)
  assert.match(warn('nginx'), /share the files of volume data/)
})

/** The mount before, the mount now, the volume's driver, and the outcome. */
const DRIVER_CASES: Readonly<Record<string, readonly [Options | undefined, Options, string, RegExp]>> = {
  'a mount that begins to ask for replicated is refused': [
    {},
    REPLICATED,
    'local',
    /^refused.*"essaim volume update --driver replicated data@a"/,
  ],
  'a new service that asks for replicated on a local volume is refused': [undefined, REPLICATED, 'local', /^refused/],
  'a mount that begins to ask for local is refused': [
    REPLICATED,
    { driverName: 'local' },
    'replicated',
    /^refused.*--driver local/,
  ],
  'a mount that begins to name a file server is refused': [
    {},
    NFS,
    'local',
    /^refused.*take another name, .* "essaim service rm db" and then "essaim volume rm data@a"/,
  ],
  'an unchanged mount of a converted volume gets a warning': [
    { driverName: 'local' },
    { driverName: 'local' },
    'replicated',
    /^db: volume data exists/,
  ],
  'a mount without a driver takes any volume': [{}, {}, 'replicated', /^$/],
  'a mount that drops its driver gets a warning': [REPLICATED, {}, 'replicated', /keeps the driver replicated/],
  'options that differ from those set by hand get a warning': [
    { ...REPLICATED, driverOptions: { copies: '3' } },
    { ...REPLICATED, driverOptions: { copies: '3' } },
    'replicated',
    /keeps its options.*--opt copies=3/,
  ],
}

for (const [sentence, [before, now, name, expected]] of Object.entries(DRIVER_CASES))
  test(sentence, async () => {
    const services = before ? [server('db', before)] : []
    const store = await storeWith({ services, volumes: [volume('data@a', { db: [1] }, { driver: { name } })] })
    const outcome = await store
      .update((view) => checkMountDrivers(view, server('db', now)).join())
      .catch((error: unknown) => `refused: ${String(error)}`)
    assert.match(outcome, expected)
  })

test('the correction of a driver or a device does not advise to remove the volume', async () => {
  for (const mistake of [{ driverName: 'locl' }, NFS]) {
    const store = await storeWith({ services: [server('db', mistake)] })
    const warning = store.view((view) => checkMountDrivers(view, server('db')).join())
    assert.match(warning, /if the old ones have ever worked/)
    assert.doesNotMatch(warning, /volume rm/)
  }
})

type DriverOptions = Readonly<Record<string, string>>
const withOptions = (name: string, driverOptions: DriverOptions): Service =>
  server(name, { ...REPLICATED, driverOptions })

/** The service before, the service now, and the options that a volume with `copies=3` and `every=1s` then has. */
const OPTION_CASES: Readonly<Record<string, readonly [Service | undefined, Service, DriverOptions]>> = {
  'a changed option of a mount reaches its volume, which keeps the others': [
    withOptions('db', { copies: '3' }),
    withOptions('db', { copies: '2', failover: 'manual' }),
    { copies: '2', every: '1s', failover: 'manual' },
  ],
  'a removed option returns to its default': [
    withOptions('db', { copies: '3' }),
    withOptions('db', {}),
    { every: '1s' },
  ],
  'an unchanged mount does not undo "volume update"': [
    withOptions('db', { copies: '2' }),
    withOptions('db', { copies: '2' }),
    { copies: '3', every: '1s' },
  ],
  'a new service sets the options of an unused volume': [
    undefined,
    withOptions('db', { copies: '2' }),
    { copies: '2', every: '1s' },
  ],
  "a new service leaves the options of another service's volume alone": [
    withOptions('db', {}),
    withOptions('dump', { copies: '2' }),
    { copies: '3', every: '1s' },
  ],
}

for (const [sentence, [before, now, expected]] of Object.entries(OPTION_CASES))
  test(sentence, async () => {
    const driver = { name: 'replicated', options: { copies: '3', every: '1s' } }
    const store = await storeWith({
      services: before ? [before] : [],
      volumes: [volume('data@a', { db: [1] }, { driver })],
    })
    await store.update((view) => applyVolumeOptions(view, now))
    assert.deepEqual(
      store.view((view) => view.byName('volume', 'data')[0]?.driver?.options),
      expected,
    )
  })

test('only a copy that is more than three periods behind is named with its lag', async () => {
  const copied = volume('data@a', {}, { replication: { terms: { everyMs: 5_000 } } })
  const lags = (await storeWith({})).view((view) => formatLags(view, copied, { b: 40_000, c: 9_000 }))
  assert.deepEqual(lags, ['the replica on b is 40 s behind'])
})

test('an update keeps the permission to share while the service has several replicas before and after it', async () => {
  const two = { ...server('two', {}, { replicas: 2 }), keepsSharing: true }
  const store = await storeWith({ services: [two] })
  assert.equal(
    store.view((view) => withNeededSharing(view, two).keepsSharing),
    true,
  )
})

test('two servers count as sharing their files only while both run', async () => {
  const two = server('two', {}, { replicas: 2 })
  const countGroups = async (state: TaskState): Promise<number> => {
    const tasks = [1, 2].map((slot) => task(two, slot, { nodeId: 'a', status: { state } }))
    return (await storeWith({ services: [two], tasks })).view(listSharingServers).length
  }
  assert.deepEqual([await countGroups(TaskState.RUNNING), await countGroups(TaskState.STARTING)], [1, 0])
})

test('replicas of a database on a file server are warned that only one runs', async () => {
  const warnings = (await storeWith({})).view((view) => volumeWarnings(view, server('db', NFS, { replicas: 2 })))
  assert.match(warnings.join(), /only one replica runs/)
})

test('replicas with a directory for each slot on one file server do not wait for each other', async () => {
  const members = server('db', NFS, { replicas: 2, env: ['PGDATA=/var/lib/postgresql/data/{{.Task.Slot}}'] })
  const store = await storeWith({ services: [members], tasks: [task(members, 1, { nodeId: 'a' })] })
  assert.equal(store.view((view) => bindingOf(view, waiting(members))).waitsFor, undefined)
})

const IN_MEMORY = { driverOptions: { type: 'tmpfs', device: 'tmpfs' } }
const SEPARATE: Readonly<Record<string, readonly [Service, Service]>> = {
  'two volumes in memory': [server('one', IN_MEMORY), server('two', IN_MEMORY, { source: 'other' })],
  'volumes that are named after their tasks': [
    server('one', {}, { source: '{{.Task.Name}}' }),
    server('two', {}, { source: '{{.Task.Name}}' }),
  ],
  'a volume that was created with the label for sharing': [
    server('one', {}, { source: 'labelled' }),
    server('two', {}, { source: 'labelled' }),
  ],
}

for (const [what, services] of Object.entries(SEPARATE))
  test(`servers on ${what} are not reported`, async () => {
    const volumeIds = what.includes('label') ? ['labelled@a'] : []
    const tasks = services.map((each) => task(each, 1, { nodeId: 'a', volumeIds }))
    const volumes = [volume('labelled@a', {}, { labels: { 'essaim.volume.shared': 'true' } })]
    assert.deepEqual((await storeWith({ services, tasks, volumes })).view(listSharingServers), [])
  })

for (const [what, change, isLost] of [
  ['another volume', { source: 'other' }, true],
  ['a subdirectory in PGDATA', { env: ['PGDATA=/var/lib/postgresql/data/pgdata'] }, true],
  ['a directory outside its mount', { args: ['-D', '/pg'] }, true],
  ['its usual directory in PGDATA', { env: ['PGDATA=/var/lib/postgresql/data/'] }, false],
  ['an image that only nodes recognise', { image: 'shop/store' }, false],
] as const satisfies readonly (readonly [string, object, boolean])[])
  test(`a database that gets ${what} ${isLost ? 'loses' : 'keeps'} its data`, () => {
    const next = server('db', {}, change as Parameters<typeof server>[2])
    assert.equal(describeLostData(server('db').spec, next.spec) !== undefined, isLost)
  })

for (const [what, container, waits] of [
  ['PostgreSQL', {}, true],
  ['PostgreSQL with a volume for each slot', { source: 'data-{{.Task.Slot}}' }, false],
  ['PostgreSQL whose members know their slot', { env: ['MEMBER={{.Task.Slot}}'] }, false],
  ['Patroni', { args: ['patroni'] }, false],
  ['Redis', { image: 'redis', args: ['redis-server', '--dir', '/var/lib/postgresql/data'] }, false],
  ['a web server', { image: 'nginx' }, false],
] as const satisfies readonly (readonly [string, object, boolean])[])
  test(`a second replica of ${what} ${waits ? 'waits instead of getting' : 'gets'} an empty volume on another node`, async () => {
    const db = server('db', {}, { replicas: 2, ...(container as Parameters<typeof server>[2]) })
    const store = await storeWith({ services: [db], volumes: [volume('data@a', { db: [1] })] })
    const { waitsFor = '' } = store.view((view) => bindingOf(view, waiting(db)))
    assert.match(waitsFor, waits ? /^database in use by db\.1: .*"essaim service scale db=1"/ : /^$/)
  })

test('a single server keeps its permission to share files only for a partner with that permission and those files', async () => {
  const sharing = { ...server('db'), keepsSharing: true }
  const keepsSharing = async (other: Service) =>
    (await storeWith({ services: [sharing, other] })).view((view) => withNeededSharing(view, sharing).keepsSharing)
  assert.equal(await keepsSharing({ ...server('other'), keepsSharing: true }), true)
  assert.equal(await keepsSharing(server('other')), undefined)
  assert.equal(await keepsSharing({ ...server('other', {}, { source: 'logs' }), keepsSharing: true }), undefined)
})

test('a rollback may skip a volume as unsaved only if Redis writes to it without an append-only file', async () => {
  const data = volume('data@a', { db: [1] })
  const isUnsaved = async (...services: readonly Service[]) =>
    (await storeWith({ services })).view((view) => mayBeUnsaved(view, data))
  assert.equal(await isUnsaved(server('db', {}, { image: 'redis' })), true)
  assert.equal(await isUnsaved(server('db', {}, { image: 'redis', args: ['--appendonly', 'yes'] })), false)
  assert.equal(await isUnsaved(server('db')), false)
  assert.equal(await isUnsaved(), false)
})

test('only the node that upgrades a database gets the plan with its secrets, or may call the upgrade needless', async () => {
  const operation = { id: 'upgrade', nodeId: 'a', kind: { $case: 'upgrade', value: {} } } as const
  const moving = { id: 'move', nodeId: 'a', kind: { $case: 'move', value: {} } } as const
  const volumes = [volume('data@a', {}, { operation }), volume('logs@a', {}, { operation: moving })]
  const handlers = createDatabaseHandlers(await storeWith({ volumes }))
  for (const method of ['getUpgrade', 'skipUpgrade'] as const) {
    const call = async (nodeId: string, volumeId: string) => {
      const caller = { kind: 'node', nodeId, role: 'worker', address: '' }
      return await handlers[method]({ volumeId }, { caller, signal: new AbortController().signal } as never)
    }
    await assert.rejects(call('b', 'data@a'), { code: 'no-permit' })
    await assert.rejects(call('a', 'logs@a'), { code: 'no-permit' })
    await call('a', 'data@a')
  }
})
