/** What the leader records about the data of slots, and what follows from it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import {
  DataPlace,
  Mount,
  MountType,
  Service_Data,
  TaskState,
  UpdateState,
  UpdateStatus,
  type Service,
} from '../../../../proto/gen/objects.ts'
import { removeService } from '../../../../src/manager/task-rules/service-versions.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'
import { bindingOf, describeLostDatabase, findEarlierDatabase } from '../../../../src/manager/volumes/index.ts'
import { findLeftDirectory, listHiddenDirectories, listLeftMounts } from '../../../../src/manager/volumes/index.ts'
import { recordPlaces, withInheritedPlaces } from '../../../../src/manager/volumes/places.ts'
import { node, service, storeWith, task, volume, type ServiceFacts, type World } from './world.ts'

const DATABASE = { kind: 'postgres', source: 'data', path: '/data', isDeclared: true, version: '15' }

function withMount(source: string, target: string, env: readonly string[] = [], facts: ServiceFacts = {}): Service {
  const plain = service('app', facts)
  const type = source.startsWith('/') ? MountType.BIND : MountType.VOLUME
  return { ...plain, spec: withContainer(plain.spec!, { env, mounts: [Mount.create({ type, source, target })] }) }
}

/** The service runs on the node a. */
async function report(app: Service, place: Partial<DataPlace>, { by = 'a', ...world }: World & { by?: string } = {}) {
  const running = task(app, 1, { nodeId: 'a', volumeIds: ['data@a'] })
  const store = await storeWith({
    services: [app],
    tasks: [running],
    volumes: [volume('data@a', { app: [1] })],
    ...world,
  })
  await store.update((view) => recordPlaces(view, node(by), { taskId: running.id, places: [DataPlace.create(place)] }))
  return { store, stored: store.view((view) => view.get('service', 'app')!) }
}

for (const [what, place, world] of [
  ["another node's task", DATABASE, { by: 'b' }],
  ['a volume that the task does not mount', { ...DATABASE, source: 'bank' }, {}],
  ['a path with an escape sequence', { ...DATABASE, path: '/\u001b[2J' }, {}],
] as const)
  test(`a report about ${what} is not stored`, async () => {
    assert.equal((await report(service('app'), place, world)).stored.data, undefined)
  })

test('a slot must find its database until the volume is removed, but a new replica need not', async () => {
  const { store, stored } = await report(service('app'), DATABASE)
  const versionFor = (slot: number) => store.view((view) => findEarlierDatabase(view, task(stored, slot))?.version)
  assert.deepEqual([1, 2].map(versionFor), ['15', undefined])
  await store.update((view) => view.remove('volume', 'data@a'))
  assert.equal(versionFor(1), undefined)
})

/** Returns the service with places that were recorded earlier. By default, they belong to slot 1 on node a. */
function withPlaces(app: Service, ...places: readonly Partial<DataPlace>[]): Service {
  return { ...app, data: Service_Data.create({ places: places.map((place) => ({ slot: 1, nodeId: 'a', ...place })) }) }
}

const listRecorded = ({ data }: Service): readonly string[] =>
  data?.places.map(({ source, slot, nodeId, version }) => `${source} ${version} of ${slot}@${nodeId}`) ?? []

test('the report of a slot replaces its own database, and keeps those of other slots', async () => {
  const app = withPlaces(service('app'), DATABASE, { ...DATABASE, slot: 2, nodeId: 'b' })
  const { stored } = await report(app, { ...DATABASE, version: '16' })
  assert.deepEqual(listRecorded(stored), ['data 16 of 1@a', 'data 15 of 2@b'])
})

for (const [which, place, isKept] of [
  ['a database', DATABASE, true],
  ['a database that it may leave', { ...DATABASE, mayLeave: true }, false],
  ['a directory that only looked like a database', { ...DATABASE, isDeclared: false }, false],
] as const)
  test(`a slot that runs a task without a server ${isKept ? 'remembers' : 'forgets'} ${which}`, async () => {
    const { stored } = await report(withPlaces(service('app'), place), { source: 'unknown' })
    assert.equal(listRecorded(stored).length, Number(isKept))
  })

test('each task of a global service must find the database of its own node', async () => {
  const app = withPlaces(service('app'), { ...DATABASE, slot: 0 })
  const store = await storeWith({ services: [app] })
  const versionOn = (nodeId: string) =>
    store.view((view) => findEarlierDatabase(view, task(app, 0, { nodeId }))?.version)
  assert.deepEqual(['a', 'b'].map(versionOn), ['15', undefined])
})

test('a host directory of the slot does not hide its database', async () => {
  const app = withPlaces(service('app'), { source: '/srv' }, DATABASE)
  const store = await storeWith({ services: [app] })
  assert.equal(store.view((view) => findEarlierDatabase(view, task(app, 1)))?.version, '15')
})

for (const [which, state, desiredState] of [
  ['is being stopped', UpdateState.COMPLETED, TaskState.SHUTDOWN],
  ['an update will replace', UpdateState.UPDATING, TaskState.RUNNING],
  ['a paused update will replace', UpdateState.PAUSED, TaskState.RUNNING],
] as const)
  test(`the report of a task that ${which} does not take the permission to leave from its successor`, async () => {
    const permitted = withPlaces(service('app'), { ...DATABASE, mayLeave: true })
    const app = { ...permitted, specVersion: 2, updateStatus: UpdateStatus.create({ state }) }
    const tasks = [task(app, 1, { nodeId: 'a', volumeIds: ['data@a'], specVersion: 1, desiredState })]
    const { store } = await report(app, DATABASE, { tasks })
    assert.equal(store.view((view) => findEarlierDatabase(view, task(app, 1)))?.mayLeave, true)
  })

test('the new task of an update uses up the permission to leave', async () => {
  const permitted = withPlaces(service('app'), { ...DATABASE, mayLeave: true })
  const app = { ...permitted, updateStatus: UpdateStatus.create({ state: UpdateState.UPDATING }) }
  const { store } = await report(app, DATABASE)
  assert.equal(store.view((view) => findEarlierDatabase(view, task(app, 1)))?.mayLeave, false)
})

test('a new service must find the database that a removed one has left, but not that of a service that exists', async () => {
  const left = volume('data@a', { old: [1] }, { database: { ...DATABASE, slot: 1 } })
  const inherit = async (services: readonly Service[]) =>
    (await storeWith({ services, volumes: [left] })).view((view) => withInheritedPlaces(view, service('app')))
  assert.equal((await inherit([])).data?.places[0]?.version, '15')
  assert.equal((await inherit([service('old')])).data, undefined)
})

test('the volume of a database records it, so that the check outlasts the service', async () => {
  const { store } = await report(service('app'), DATABASE)
  assert.equal(
    store.view((view) => view.get('volume', 'data@a')?.database?.version),
    '15',
  )
})

test('each replica of a database returns to the node of its own host directory', async () => {
  const toPlaces = (slot: number, nodeId: string) =>
    [DATABASE, {}].map((place) => ({ ...place, source: '/srv', slot, nodeId }))
  const app = withPlaces(withMount('/srv', '/data', [], { replicas: 2 }), ...toPlaces(1, 'a'), ...toPlaces(2, 'b'))
  const store = await storeWith({ services: [app] })
  assert.deepEqual(
    store.view((view) => [1, 2].map((slot) => bindingOf(view, task(app, slot)).nodeId)),
    ['a', 'b'],
  )
})

test('a task returns to the node of its host directory, unless that node is drained', async () => {
  const { store, stored } = await report(withMount('/srv/', '/data'), { source: '/srv' })
  const boundTo = () => store.view((view) => bindingOf(view, task(stored, 1)).nodeId)
  assert.equal(boundTo(), 'a')
  await store.update((view) =>
    view.update('node', { ...view.get('node', 'a')!, spec: node('a', { drained: true }).spec }),
  )
  assert.equal(boundTo(), '')
})

for (const [source, constraints, nodeId] of [
  ['/srv', [], 'a'],
  ['/srv', ['node.hostname==b'], ''],
  ['/other', [], ''],
] as const)
  test(`after a removal, a service with ${source} and [${constraints.join()}] is bound to "${nodeId}"`, async () => {
    const { store } = await report(withMount('/srv', '/data'), { source: '/srv' })
    const next = withMount(source, '/data', [], { constraints })
    await store.update((view) => removeService(view, 'app'))
    await store.update((view) => view.create('service', withInheritedPlaces(view, next)))
    assert.equal(store.view((view) => bindingOf(view, task(next, 1))).nodeId, nodeId)
  })

for (const [constraints, isEmpty, asks] of [
  [[], false, true],
  [['node.hostname==b'], false, true],
  [['node.hostname==b'], true, false],
  [['node.id==a'], false, false],
] as const)
  test(`the constraints [${constraints.join()}] ${asks ? 'need' : 'need no'} consent for ${isEmpty ? 'an empty' : 'a used'} directory on the node a`, async () => {
    const { store, stored } = await report(withMount('/srv', '/data', [], { constraints: ['node.hostname==a'] }), {
      source: '/srv',
    })
    const next = withMount('/srv', '/data', [], { constraints }).spec!
    assert.equal(store.view((view) => findLeftDirectory(view, stored, next, () => isEmpty)) !== undefined, asks)
  })

const toRenamed = ({ spec }: Service) => ({ ...spec!, annotations: { ...spec!.annotations!, name: 'site' } })

test('a renamed service may leave the node of its host directory, and does leave a directory that has its name', async () => {
  const { store, stored } = await report(withMount('/srv/{{.Service.Name}}', '/data'), { source: '/srv/app' })
  assert.equal(store.view((view) => findLeftDirectory(view, stored, toRenamed(stored), () => false))?.nodeId, 'a')
  assert.equal(store.view((view) => listLeftMounts(view, stored, toRenamed(stored), () => false)).length, 1)
})

test('a global service leaves its host directory if it goes to another node, but not if it spreads', async () => {
  const pinned = withMount('/srv', '/data', [], { constraints: ['node.hostname==a'] })
  const mode = { mode: { $case: 'global', value: {} } } as const
  const { store, stored } = await report({ ...pinned, spec: { ...pinned.spec!, mode } }, {})
  const findLeft = (constraints: readonly string[]) =>
    store.view((view) =>
      findLeftDirectory(view, stored, withMount('/srv', '/data', [], { constraints }).spec!, () => false),
    )
  assert.deepEqual([['node.hostname==b'], []].map(findLeft), [{ nodeId: 'a', source: '/srv' }, undefined])
})

test('the removal of a mount from a file server is reported, because no node can tell that it is empty', async () => {
  const mounts = [
    Mount.create({ type: MountType.VOLUME, source: 'share', target: '/data', volume: { driverName: 'ceph' } }),
  ]
  const app = { ...service('app'), spec: withContainer(service('app').spec!, { mounts }) }
  const store = await storeWith({ services: [app] })
  const next = withContainer(app.spec, { mounts: [] })
  assert.deepEqual(
    store.view((view) => listLeftMounts(view, app, next, () => true)),
    mounts,
  )
})

test('a new mount within an old one is reported if it covers files', async () => {
  const { store, stored } = await report(withMount('data', '/data'), {})
  const mounts = [
    Mount.create({ type: MountType.VOLUME, source: 'data', target: '/data' }),
    Mount.create({ type: MountType.VOLUME, source: 'uploads', target: '/data/uploads' }),
    Mount.create({ type: MountType.VOLUME, source: 'new', target: '/data/new' }),
  ]
  const next = withContainer(stored.spec!, { mounts })
  const hidden = store.view((view) =>
    listHiddenDirectories(view, stored, next, (_node, source) => source === 'data/./new'),
  )
  assert.deepEqual(hidden, ['data/uploads'])
})

const sources = fc.constantFrom('data', '/srv')
const targets = fc.constantFrom('/data', '/data/pg', '/datapg')
const directories = fc.constantFrom('', 'pg')

test('an edit of a database with an unknown image is reported exactly if its directory leads to other files', async () => {
  const layouts = fc.record({ source: sources, target: targets, directory: directories })
  await fc.assert(
    fc.property(
      layouts,
      sources,
      targets,
      fc.option(targets),
      async ({ source, target, directory }, nextSource, nextTarget, pgdata) => {
        const path = [target, directory].filter(Boolean).join('/')
        const { store, stored } = await report(withMount(source, target), { ...DATABASE, source, directory, path })
        const next = withMount(nextSource, nextTarget, pgdata === null ? [] : [`PGDATA=${pgdata}`]).spec!
        const isKept = nextSource === source && (pgdata ?? path) === [nextTarget, directory].filter(Boolean).join('/')
        assert.equal(store.view((view) => describeLostDatabase(view, stored, next)) === undefined, isKept)
      },
    ),
  )
})

test('an edit of any program is reported exactly if files are no longer at their path', async () => {
  const mounts = fc.tuple(sources, targets)
  await fc.assert(
    fc.property(mounts, mounts, fc.boolean(), async (before, after, isEmpty) => {
      const { store, stored } = await report(withMount(...before), { source: '/srv' })
      const left = store.view((view) => listLeftMounts(view, stored, withMount(...after).spec!, () => isEmpty))
      assert.equal(left.length > 0, !isEmpty && before.join() !== after.join())
    }),
  )
})

test('the database of a task is recorded although its service has changed without replacing it', async () => {
  const { stored } = await report({ ...withMount('data', '/data'), specVersion: 2 }, DATABASE)
  assert.equal(stored.data?.places.length, 1)
})
