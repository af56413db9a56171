/** What the leader records about the data of slots, and what follows from it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { DataPlace, Mount, MountType, type Service } from '../../../../proto/gen/objects.ts'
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
    fc.asyncProperty(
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
    fc.asyncProperty(mounts, mounts, fc.boolean(), async (before, after, isEmpty) => {
      const { store, stored } = await report(withMount(...before), { source: '/srv' })
      const left = store.view((view) => listLeftMounts(view, stored, withMount(...after).spec!, () => isEmpty))
      assert.equal(left.length > 0, !isEmpty && before.join() !== after.join())
    }),
  )
})
