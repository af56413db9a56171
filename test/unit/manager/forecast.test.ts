/** The forecast of a drain or a failure of node a. test/e2e/stacks.test.ts compares one with a real drain. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeState, RestartCondition, Service, TaskState } from '../../../proto/gen/objects.ts'
import { systemRandom } from '../../../src/shared/base/ids.ts'
import { forecastNodes, listDrains } from '../../../src/manager/forecast/index.ts'
import { node, service, storeWith, task, volume, type World } from './volumes/world.ts'

async function forecast(world: World, fails: boolean, keepsMajority = true): Promise<string> {
  const store = await storeWith(world)
  const dump = (): string =>
    store.view((view) => JSON.stringify([[...view.list('node')], [...view.list('task')], [...view.list('volume')]]))
  const before = dump()
  const { tasks, volumes } = store.draft((draft) =>
    forecastNodes(
      draft,
      [draft.get('node', 'a') ?? assert.fail()],
      { event: fails ? 'failure' : 'drain', keepsMajority },
      { samples: new Map(), nowMs: 1e6, random: systemRandom },
    ),
  )
  assert.equal(dump(), before, 'the store has not changed')
  return [...tasks, ...volumes]
    .map(
      (each) =>
        `${each.name} ${each.hostname ? 'to' : 'ends' in each && each.ends ? 'ends:' : 'stuck:'} ${each.hostname}${each.reason}`,
    )
    .join('\n')
}

const web = service('web', { sources: [], replicas: 3, memoryBytes: 60 })
const db = service('db')
const dbTask = task(db, 1, { nodeId: 'a', volumeIds: ['data@a'] })
const withDb = (more: Parameters<typeof volume>[2] = {}): World => ({
  services: [db],
  tasks: [dbTask],
  volumes: [volume('data@a', { db: [1] }, more)],
})
const replicated = (acknowledged: boolean): World =>
  withDb({ driver: { name: 'replicated' }, replication: { copies: [{ nodeId: 'c', current: true, acknowledged }] } })

test('a forecast counts each placed replacement against the room for the next one', async () => {
  const tasks = [task(web, 1, { nodeId: 'a' }), task(web, 2, { nodeId: 'a' }), task(web, 3, { nodeId: 'b' })]
  for (const fails of [false, true])
    assert.match(
      await forecast({ services: [web], tasks }, fails),
      /^web.1 (to c\nweb.2 stuck: .*insufficient.*|stuck: .*insufficient.*\nweb.2 to c)$/,
    )
})

test('in the forecast of a drain, a task follows its volume, and an unused volume stays', async () => {
  const world = { ...withDb(), nodes: [node('b', { drained: true })] }
  assert.equal(
    await forecast({ ...world, volumes: [...(world.volumes ?? []), volume('old@a')] }, false),
    'db.1 to c\ndata to c\nold stuck: no service uses it',
  )
})

test('in the forecast of a drain, a task waits for a volume that cannot move', async () => {
  assert.match(
    await forecast(withDb({ hasContainers: true }), false),
    /^db.1 stuck: volume data is on node a.*\ndata stuck: a container that belongs to no service uses volume data$/,
  )
})

test('in the forecast of a failure, a task waits for the only copy of its data', async () => {
  assert.equal(
    await forecast(withDb(), true),
    'db.1 stuck: it needs this node for its data: data\ndata stuck: this node has the only copy',
  )
})

test('in the forecast of a failure, only a replica that may take over gets the task', async () => {
  assert.equal(await forecast(replicated(true), true), 'db.1 to c\ndata to c')
  assert.match(await forecast(replicated(false), true), /^db.1 stuck: .*\ndata stuck: no replica may take over/)
})

test('a forecast replaces nothing after a failure that ends the majority, but still plans a drain', async () => {
  assert.match(await forecast(replicated(true), true, false), /^db.1 stuck: .*no majority.*\ndata stuck: .*no majority/)
  assert.match(await forecast(withDb(), false, false), /^db.1 to ([bc])\ndata to \1$/)
})

test('in a forecast, the tasks of global services and of services without restarts end', async () => {
  const agent = Service.fromPartial({
    id: 'agent',
    spec: { annotations: { name: 'agent' }, mode: { mode: { $case: 'global', value: {} } } },
  })
  const spec = { ...web.spec, task: { ...web.spec?.task, restart: { condition: RestartCondition.NONE } } }
  const once = Service.fromPartial({ ...web, spec })
  const tasks = [task(agent, 0, { nodeId: 'a' }), task(once, 1, { nodeId: 'a' })]
  assert.match(
    await forecast({ services: [agent, once], tasks }, false),
    /^agent ends: .*\nweb.1 ends: its restart policy/,
  )
})

async function listPauses(world: World, event: 'drain' | 'failure', nodeIds = ['a']): Promise<string> {
  const context = { samples: new Map(), nowMs: 1e6, random: systemRandom }
  const { pauses } = (await storeWith(world)).draft((draft) => {
    const nodes = nodeIds.map((id) => draft.get('node', id)!)
    return forecastNodes(draft, nodes, { event }, context)
  })
  return pauses.map(({ name, effect }) => `${name} ${effect}`).join('\n')
}

test('a forecast says why a service with data pauses, and moves the data to none of the named nodes', async () => {
  assert.equal(
    await listPauses(withDb(), 'drain', ['a', 'b']),
    'db is down while the last changes of its data move to c',
  )
  assert.match(await listPauses(withDb({ hasContainers: true }), 'drain'), /active again: its data is there$/)
  assert.match(await listPauses(replicated(true), 'failure'), /^db is down while it restarts on c/)
  assert.match(await listPauses(replicated(true), 'failure', ['a', 'c']), /is back: its data is there$/)
})

test('a replica on a node that is down prevents no pause', async () => {
  const world = { services: [web], tasks: [task(web, 1, { nodeId: 'a' }), task(web, 2, { nodeId: 'b' })] }
  assert.equal(await listPauses(world, 'drain'), '')
  const nodes = [node('b', { state: NodeState.DOWN })]
  assert.match(await listPauses({ ...world, nodes }, 'drain'), /one ready replica/)
})

async function listWaits(world: World): Promise<readonly string[]> {
  const store = await storeWith({ nodes: [node('a', { drained: true })], ...world })
  return store.view((view) => listDrains(view, 1e6)).flatMap(({ waits }) => waits)
}

test('a drain waits for the replacement that uses the limit, and not for one that has missed its deadline', async () => {
  const starting = { status: { state: TaskState.STARTING } }
  const tasks = [
    task(web, 1, { ...starting, nodeId: 'b', notServingSinceMs: 1 }),
    task(web, 2, { ...starting, nodeId: 'c', notServingSinceMs: 1e6 }),
    task(web, 3, { nodeId: 'a' }),
  ]
  assert.deepEqual(await listWaits({ services: [web], tasks }), ['web.2 to become ready on c (at most 5 minutes)'])
})

test('a drain with many replicas of a service names the flag that moves more of them at a time', async () => {
  const listAdvice = async (slots: readonly number[], parallelism: number) => {
    const services = [Service.fromPartial({ ...web, spec: { ...web.spec, update: { parallelism } } })]
    const waits = await listWaits({ services, tasks: slots.map((slot) => task(web, slot, { nodeId: 'a' })) })
    return waits.filter((wait) => wait.includes('--update-parallelism'))
  }
  assert.deepEqual(await listAdvice([1, 2, 3], 1), [
    'the replicas of web to leave, 1 at a time; "essaim service update --update-parallelism N web" changes that',
  ])
  assert.deepEqual(await listAdvice([1, 2], 1), [])
  assert.deepEqual(await listAdvice([1, 2, 3], 3), [])
})

test('a drain waits for a stopping task and for a volume, unless its node is down', async () => {
  const tasks = [task(web, 1, { nodeId: 'a', desiredState: TaskState.SHUTDOWN })]
  assert.deepEqual(await listWaits({ services: [web], tasks }), ['web.1 to stop (its grace period is 10 s)'])
  assert.deepEqual(await listWaits(withDb()), ['the move of volume data to begin', 'db, which leaves with its data'])
  assert.deepEqual(await listWaits({ ...withDb(), nodes: [node('a', { drained: true, state: NodeState.DOWN })] }), [])
})

test('in a drain, a parallelism of 0 means one replica at a time', async () => {
  const tasks = [task(web, 1, { nodeId: 'a' }), task(web, 2, { nodeId: 'a' })]
  const drainWith = (parallelism: number) => {
    const services = [Service.fromPartial({ ...web, spec: { ...web.spec, update: { parallelism } } })]
    return listPauses({ services, tasks }, 'drain')
  }
  assert.equal(await drainWith(0), '')
  assert.match(await drainWith(2), /a parallelism of 2 lets all its replicas stop together/)
})
