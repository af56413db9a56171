import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeState, OperationPhase, TaskState, type Volume } from '../../../../proto/gen/objects.ts'
import { bindingOf, claimVolumes, toVolumeReference } from '../../../../src/manager/volumes/index.ts'
import { listDirectories } from '../../../../src/manager/volumes/directories.ts'
import { withClaim, withOwner } from '../../../../src/manager/volumes/mounts.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { node, service, storeWith, task, volume, type World } from './world.ts'
import { volumeWarnings } from '../../../../src/manager/volumes/warnings.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'

const db = service('db')
const TWO = service('db', { sources: ['data', 'log'] })
const RENAMED = service('shop_pg', { constraints: ['node.id!=a'], labels: { 'com.docker.stack.namespace': 'shop' } })
const DESCRIBED = { description: { volumes: ['data'] } }

/** The node of the first service's slot 1, or why it waits. */
const CASES: Readonly<Record<string, readonly [World, string | RegExp]>> = {
  'a slot without data may run on any node': [{}, ''],
  'a slot runs on the node of its claim': [{ volumes: [volume('data@a'), volume('data@b', { db: [1] })] }, 'b'],
  'a slot keeps its volume when another node reports a replicated one of that name': [
    { volumes: [volume('data@a', { db: [1] }), volume('data@b', {}, { driver: { name: 'replicated' } })] },
    'a',
  ],
  'a slot runs on the target of its moving volume': [
    { volumes: [volume('data@a', { db: [1] }, { operation: { id: 'o', nodeId: 'c' } })] },
    'c',
  ],
  'a slot waits while its data is replaced in place': [
    {
      volumes: [volume('data@a', { db: [1] }, { operation: { id: 'o', nodeId: 'a', phase: OperationPhase.STOPPING } })],
    },
    /is being replaced/,
  ],
  'a slot waits while the disk of its node has older data': [
    { volumes: [volume('data@a', { db: [1] }, { missing: true, setBack: true })] },
    /has older data/,
  ],
  'a slot is prepared on the node that takes its volume over from a removed one': [
    { volumes: [volume('data@gone', { db: [1] }, { operation: { id: 'o', nodeId: 'b', fenced: true } })] },
    'b',
  ],
  'a new slot waits for missing data that a removed service has left': [
    { volumes: [volume('data@a', { old: [1] }, { missing: true })] },
    /is missing on node a/,
  ],
  'a new slot prefers the data of its service to that of another': [
    { volumes: [volume('data@a', { web: [1] }), volume('data@b', { db: [3] })] },
    'b',
  ],
  'a new slot finds the volume that is named after it on a node where another slot runs': [
    {
      services: [service('db', { sources: ['data-{{.Task.Slot}}'], replicas: 2 })],
      tasks: [task(db, 2, { nodeId: 'b' })],
      volumes: [volume('data-1@b')],
    },
    'b',
  ],
  'a slot without a claim returns to the node of its last task, and not to that of an earlier one': [
    {
      tasks: [
        task(db, 1, { nodeId: 'a', desiredState: TaskState.SHUTDOWN }),
        task(db, 1, { nodeId: 'b' }),
        task(db, 1),
      ],
      volumes: [volume('data@a'), volume('data@b')],
    },
    'b',
  ],
  'a slot waits for the restore of its missing data': [
    { volumes: [volume('data@a', { db: [1] }, { missing: true, operation: { id: 'o', nodeId: 'a' } })] },
    /is being replaced/,
  ],
  'a slot does not start on a volume that is being removed': [
    { volumes: [volume('data@a', { db: [1] }, { removing: true })] },
    /is being removed/,
  ],
  'a new slot does not take a volume that is being removed': [
    { volumes: [volume('data@a', {}, { removing: true })] },
    '',
  ],
  'a new slot does not take the volume of a higher slot whose task still exists': [
    { tasks: [task(db, 2)], volumes: [volume('data@c', { db: [2] })] },
    '',
  ],
  'a new slot passes over the volume of a slot that is about to return, and takes an unused one': [
    { services: [service('db', { replicas: 2 })], volumes: [volume('data@a', { db: [2] }), volume('data@b')] },
    'b',
  ],
  'a new slot does not take the unclaimed volume on which another slot runs': [
    { tasks: [task(db, 2, { nodeId: 'a' })], volumes: [volume('data@a'), volume('data@b')] },
    'b',
  ],
  'a slot that was scaled away and returns takes the data of its service, not that on its last node': [
    {
      tasks: [task(db, 1, { nodeId: 'a', desiredState: TaskState.REMOVE })],
      volumes: [volume('data@a'), volume('data@b', { db: [3] })],
    },
    'b',
  ],
  'a renamed service does not guess which of two old volumes is its own': [
    {
      services: [service('shop_pg', { constraints: ['node.id==c'], labels: RENAMED.spec!.annotations!.labels })],
      volumes: [volume('data@a', { shop_db: [1] }), volume('data@b', { shop_db: [2] })],
    },
    '',
  ],
  'a slot waits for missing data, although another node has a volume of that name': [
    { volumes: [volume('data@a', { db: [1] }, { missing: true }), volume('data@b')] },
    /is missing on node a/,
  ],
  'a slot waits for the volume of a removed node': [
    { volumes: [volume('data@gone', { db: [1] })] },
    /was removed from the swarm/,
  ],
  'a slot whose replicated volume has lost its node is told about the replicas': [
    { volumes: [volume('data@gone', { db: [1] }, { replication: { copies: [{ nodeId: 'b' }] } })] },
    /essaim volume failover data@gone NODE/,
  ],
  'a slot waits if its volumes are on two nodes': [
    {
      services: [service('db', { sources: ['data', 'log'] })],
      volumes: [volume('data@a', { db: [1] }), volume('log@b', { db: [1] })],
    },
    /essaim volume move log@b a/,
  ],
  'a slot of a service with the label cache ignores its claim': [
    {
      services: [service('db', { labels: { 'essaim.volume.move': 'cache' } })],
      volumes: [volume('data@a', { db: [1] })],
    },
    '',
  ],
  'the label empty has no effect without the permission that it gave when it was set': [
    {
      services: [service('db', { labels: { 'essaim.volume.move': 'empty' } })],
      volumes: [volume('data@a', { db: [1] })],
    },
    'a',
  ],
  'a slot finds the volume that is named after an earlier id of its node': [
    {
      services: [service('db', { sources: ['v-{{.Node.ID}}'] })],
      volumes: [volume('v-old@b', { db: [1] }, { namedFor: { nodeId: 'old', hostname: 'b' } })],
    },
    'b',
  ],
  'a slot ignores its claim on a volume that the service no longer mounts': [
    { volumes: [volume('old@a', { db: [1] })] },
    '',
  ],
  'a new slot takes the volume of another service': [{ volumes: [volume('data@b', { web: [1] })] }, 'b'],
  'a new slot takes the volume of a higher slot that is gone': [{ volumes: [volume('data@c', { db: [3] })] }, 'c'],
  'a new slot leaves the volume of a slot that is about to return': [
    { services: [service('db', { replicas: 2 })], volumes: [volume('data@c', { db: [2] })] },
    '',
  ],
  'a new slot prefers a volume on a node that is up': [
    { nodes: [node('a', { state: NodeState.DOWN })], volumes: [volume('data@a'), volume('data@b')] },
    'b',
  ],
  'a new slot prefers the data of its service on a node that is down to a leftover': [
    { nodes: [node('b', { state: NodeState.DOWN })], volumes: [volume('data@a'), volume('data@b', { db: [2] })] },
    'b',
  ],
  'a new slot takes the volume that its service had while it was global': [
    { volumes: [volume('data@b', { db: [0] })] },
    'b',
  ],
  'a new slot prefers the node that has all its volumes': [
    { services: [TWO], volumes: [volume('log@a', { web: [1] }), volume('data@b'), volume('log@b')] },
    'b',
  ],
  'the only replica waits instead of getting an empty volume in place of the one on another node': [
    { services: [TWO], volumes: [volume('log@a', { db: [1] }), volume('data@b')] },
    /essaim volume move data@b a; or, for an empty one, on a: essaim volume create data/,
  ],
  'one of several replicas gets a new volume although another node has one of that name': [
    {
      services: [service('db', { sources: ['data', 'log'], replicas: 2 })],
      volumes: [volume('log@a', { db: [1] }), volume('data@b')],
    },
    'a',
  ],
  'a new slot ignores volumes on nodes that break its constraints': [
    { services: [service('db', { constraints: ['node.id!=a'] })], volumes: [volume('data@a')] },
    '',
  ],
  'a service that was renamed and sent to another node claims its old volume, so that it moves': [
    { services: [RENAMED], volumes: [volume('data@a', { shop_db: [1] })] },
    'a',
  ],
  'a service that is sent to another node leaves the volume of another stack': [
    { services: [RENAMED], volumes: [volume('data@a', { blog_db: [1] })] },
    '',
  ],
  'services of a stack that are deployed together may use one volume name on different nodes': [
    {
      services: [RENAMED, service('shop_db')],
      tasks: [task(service('shop_db'), 1, { nodeId: 'a', status: { container: { database: 'postgres' } } })],
      volumes: [volume('data@a', { shop_db: [1] })],
    },
    '',
  ],
  'a new slot finds a volume that is named after it': [
    {
      services: [service('db', { sources: ['data-{{.Task.Slot}}'] })],
      volumes: [volume('data-2@a'), volume('data-1@b')],
    },
    'b',
  ],
  'before the nodes have reported their volumes, a slot stays on the node of its earlier task': [
    {
      nodes: [node('a', DESCRIBED), node('b', DESCRIBED)],
      tasks: [task(db, 1, { nodeId: 'b', desiredState: TaskState.SHUTDOWN })],
    },
    'b',
  ],
}

for (const [sentence, [world, expected]] of Object.entries(CASES))
  test(sentence, async () => {
    const [first = db] = world.services ?? []
    const { nodeId, waitsFor } = (await storeWith({ services: [db], ...world })).view((view) =>
      bindingOf(view, task(first, 1)),
    )
    if (typeof expected === 'string') assert.deepEqual([nodeId, waitsFor], [expected, undefined])
    else assert.match(waitsFor ?? '', expected)
  })

test('new slots that wait together each get another unused volume', async () => {
  const three = service('db', { replicas: 3 })
  const tasks = [1, 2, 3].map((slot) => task(three, slot))
  const store = await storeWith({ services: [three], tasks, volumes: [volume('data@a'), volume('data@c')] })
  assert.deepEqual(
    store.view((view) => tasks.map((each) => bindingOf(view, each).nodeId)),
    ['a', 'c', ''],
  )
})

test('a slot that starts empty on another node gives up its old volume', async () => {
  const store = await storeWith({ services: [db], volumes: [volume('data@a', { db: [1, 2] })] })
  assert.deepEqual(await store.update((view) => claimVolumes(view, task(db, 1), node('b'), () => 'new')), ['new'])
  const claims = store.view((view) => [...view.list('volume')].map((each) => [each.nodeId, each.claims[0]?.slots]))
  assert.deepEqual(claims, [
    ['a', [2]],
    ['b', [1]],
  ])
})

test('a renamed database is warned of the old service, but a second user of an ordinary directory is not', async () => {
  const warnings = async (imageVolumes: string, second = service('postgres')): Promise<readonly string[]> => {
    const tasks = [task(db, 1, { nodeId: 'a', status: { container: { imageVolumes } } })]
    const store = await storeWith({ services: [db], tasks, volumes: [volume('data@a', { db: [1] })] })
    return store.view((view) => volumeWarnings(view, second))
  }
  assert.match((await warnings('/data')).join(), /^postgres: service db also writes to volume data/)
  assert.deepEqual(await warnings('/other'), [])
  const cron = service('cron')
  const spec = cron.spec && withContainer(cron.spec, { command: ['/cron.sh'] })
  assert.deepEqual(await warnings('/data', { ...cron, spec }), [])
})

test("a global task keeps its own volume when that of a lost node is restored to the task's node", async () => {
  const agent = service('agent', { sources: ['v-{{.Node.Hostname}}'] })
  const restored = volume('v-a@b', { agent: [0] }, { namedFor: { nodeId: 'a', hostname: 'a' } })
  const store = await storeWith({ services: [agent], volumes: [restored, volume('v-b@b', { agent: [0] })] })
  const ids = await store.update((view) => claimVolumes(view, task(agent, 0, { nodeId: 'b' }), view.get('node', 'b')!))
  assert.deepEqual(ids, ['v-b@b'])
})

test("a command names a volume by its node's id if a machine has joined again under the same hostname", async () => {
  const volumes = [volume('data@old', {}, { hostname: 'w1' }), volume('data@new', {}, { hostname: 'w1' })]
  volumes.push(volume('data@other', {}, { hostname: 'w2' }))
  const references = (await storeWith({ volumes })).view((view) => volumes.map((each) => toVolumeReference(view, each)))
  assert.deepEqual(references, ['data@old', 'data@new', 'data@w2'])
})

test('a slot whose data is on a drained node is first told to activate that node', async () => {
  const explain = async (drained: boolean): Promise<string> => {
    const volumes = [volume('data@a', { db: [1] })]
    const store = await storeWith({ nodes: [node('a', { drained })], services: [db], volumes })
    return store.view((view) => bindingOf(view, task(db, 1)).explain?.('no room') ?? '')
  }
  assert.match(await explain(true), /essaim node update --availability active a; .*move=empty/)
  assert.doesNotMatch(await explain(false), /activate/)
})

test('a renamed database waits until the old service is removed, instead of starting empty', async () => {
  const old = service('shop_db')
  const tasks = [task(old, 1, { nodeId: 'a', status: { container: { database: 'postgres' } } })]
  const clock = new ManualClock()
  const store = await storeWith({ clock, services: [old], tasks, volumes: [volume('data@a', { shop_db: [1] })] })
  await clock.advance(60_000)
  await store.update((view) => view.create('service', RENAMED))
  assert.match(store.view((view) => bindingOf(view, task(RENAMED, 1))).waitsFor ?? '', /essaim service rm shop_db/)
})

test('the permission to start empty ends when the slot is assigned to its data again', async () => {
  const labelled = service('db', { labels: { 'essaim.volume.move': 'empty' } })
  const permitted = volume('data@a', {}, { claims: [{ serviceName: 'db', slots: [1], mayLeave: true }] })
  const store = await storeWith({ services: [labelled], volumes: [permitted] })
  const findNode = (): string => store.view((view) => bindingOf(view, task(labelled, 1)).nodeId)
  assert.equal(findNode(), '')
  await store.update((view) => claimVolumes(view, task(labelled, 1), node('a'), () => 'new'))
  assert.equal(findNode(), 'a')
})

test('a slot keeps a volume that is named after its node when that node gets another hostname', async () => {
  const named = service('db', { sources: ['v-{{.Node.Hostname}}'] })
  const renamed = withOwner(volume('v-a@a', { db: [1] }), { nodeId: 'a', hostname: 'new' })
  const store = await storeWith({ services: [named], volumes: [renamed] })
  assert.equal(
    store.view((view) => bindingOf(view, task(named, 1)).nodeId),
    'a',
  )
})

test('a one-off command runs on the data of its service, even if that service may leave it', async () => {
  const cache = service('db', { labels: { 'essaim.volume.move': 'cache' } })
  const store = await storeWith({ services: [cache], volumes: [volume('data@b', { db: [1] })] })
  assert.equal(
    store.view((view) => bindingOf(view, task(cache, 1, { serviceId: '', oneOff: {} })).nodeId),
    'b',
  )
})

test('the task of a global service waits for the missing data of its own node', async () => {
  const volumes = [volume('data@a', { db: [0] }, { missing: true }), volume('data@b', { db: [0] })]
  const store = await storeWith({ services: [db], volumes })
  const waitsOn = (nodeId: string) =>
    store.view((view) => bindingOf(view, task(db, 0, { nodeId })).waitsFor !== undefined)
  assert.deepEqual(['a', 'b'].map(waitsOn), [true, false])
})

test('a service that joins volumes takes the one in use, and none if two of that name are in use', async () => {
  const joining = { ...service('web'), joinsVolumes: true }
  const listJoined = async (...volumes: readonly Volume[]) =>
    (await storeWith({ volumes })).view((view) => listDirectories(view, joining).map(({ id }) => id))
  const used = volume('data@b', { db: [1] })
  assert.deepEqual(await listJoined(volume('data@a'), used), [used.id])
  assert.deepEqual(await listJoined(volume('data@a', { old: [1] }, { removing: true }), used), [used.id])
  assert.deepEqual(await listJoined(volume('data@a', { old: [1] }), used), [])
})

test('a slot keeps a volume that is named after its node when that node joins again with another id', async () => {
  const named = service('db', { sources: ['v-{{.Node.ID}}'] })
  const rejoined = withOwner(volume('v-old@old', { db: [1] }, { hostname: 'b' }), { nodeId: 'b', hostname: 'b' })
  const store = await storeWith({ services: [named], volumes: [rejoined] })
  assert.equal(
    store.view((view) => bindingOf(view, task(named, 1)).nodeId),
    'b',
  )
})

test('a slot mounts the volume that it has claimed, although its template now names another one on that node', async () => {
  const named = service('db', { sources: ['v-{{.Node.Hostname}}'] })
  const claimed = volume('v-old@a', { db: [1] }, { namedFor: { nodeId: 'a', hostname: 'old' } })
  const store = await storeWith({ services: [named], volumes: [volume('v-a@a'), claimed] })
  assert.deepEqual(await store.update((view) => claimVolumes(view, task(named, 1), node('a'))), [claimed.id])
})

const PAIR = service('db', { replicas: 2 })
const PER_SLOT = service('db', { sources: ['data-{{.Task.Slot}}'], replicas: 2 })

const SECOND_SLOTS: Readonly<Record<string, World>> = {
  'is named after it, while the first slot has no node': {
    services: [PER_SLOT],
    tasks: [task(PER_SLOT, 1)],
    volumes: [volume('data-2@b')],
  },
  'the first slot does not need, because that runs elsewhere': {
    services: [PAIR],
    tasks: [task(PAIR, 1, { nodeId: 'a' })],
    volumes: [volume('data@b')],
  },
  'the first slot does not need, because that waits for its own': {
    services: [PAIR],
    tasks: [task(PAIR, 1)],
    volumes: [volume('data@a', { db: [1] }), volume('data@b')],
  },
}

for (const [what, world] of Object.entries(SECOND_SLOTS))
  test(`a second slot takes the existing volume that ${what}`, async () => {
    const store = await storeWith(world)
    assert.equal(store.view((view) => bindingOf(view, task(world.services![0]!, 2))).nodeId, 'b')
  })

test('a command finds an existing volume, although its service has not been created', async () => {
  const store = await storeWith({ volumes: [volume('data@b')] })
  assert.equal(store.view((view) => bindingOf(view, task(db, 1, { serviceId: '', oneOff: {} }))).nodeId, 'b')
})

test('a task whose node is already chosen waits if its data is on another one', async () => {
  const store = await storeWith({ services: [db], volumes: [volume('data@a', { db: [1] })] })
  const { waitsFor = '' } = store.view((view) => bindingOf(view, task(db, 1, { nodeId: 'b' })))
  assert.match(waitsFor, /is on node a, and the task needs node b/)
})

test('a slot mounts an unclaimed volume that was named after its node before that was renamed', async () => {
  const named = service('db', { sources: ['v-{{.Node.Hostname}}'] })
  const earlier = volume('v-old@a', {}, { namedFor: { nodeId: 'a', hostname: 'old' } })
  const store = await storeWith({ services: [named], volumes: [earlier] })
  const ids = await store.update((view) => claimVolumes(view, task(named, 1), node('a'), () => 'empty'))
  assert.deepEqual(ids, [earlier.id])
})

test('a slot that gives up a volume does not permit the other slots to leave it', () => {
  const claims = [
    { serviceName: 'db', slots: [1, 2] },
    { serviceName: 'cache', slots: [1], mayLeave: true },
  ]
  const released = withClaim(volume('data@a', {}, { claims }), task(db, 2), false)
  assert.deepEqual(
    released.claims.find(({ serviceName }) => serviceName === 'db'),
    { serviceName: 'db', slots: [1] },
  )
})
