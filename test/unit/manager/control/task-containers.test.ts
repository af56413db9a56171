/** Finding a task's container by a name or id. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Service, Task, TaskState } from '../../../../proto/gen/objects.ts'
import type { ControlParts } from '../../../../src/manager/control/parts.ts'
import { tasksOfContainer } from '../../../../src/manager/control/container-references.ts'
import { taskHandlers } from '../../../../src/manager/control/tasks.ts'
import { memoryStore } from './cluster.ts'
import { CONFINED_LABEL, STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'

const CONTAINER = 'beef01'.padEnd(64, '0')

test('a container is found by its name, its id, the id of its task and its slot', async () => {
  const store = memoryStore()
  await store.update((view) => {
    view.create('service', Service.fromPartial({ id: 'service1', spec: { annotations: { name: 'web' } } }))
    const task = (id: string, slot: number, state: TaskState, containerId = '', nodeId = 'node1'): void =>
      view.create(
        'task',
        Task.fromPartial({
          id,
          serviceId: 'service1',
          slot,
          nodeId,
          serviceAnnotations: { name: 'web' },
          status: { state, container: { containerId } },
        }),
      )
    task('old', 1, TaskState.FAILED, 'beef02')
    task('now', 1, TaskState.RUNNING, CONTAINER)
    task('each', 0, TaskState.RUNNING, 'feed')
  })
  const cases: readonly (readonly [reference: string, tasks: readonly string[]])[] = [
    ['web.1.now', ['now']],
    ['now', ['now']],
    [CONTAINER, ['now']],
    ['beef01', ['now']],
    ['web.1', ['now']],
    ['web.1.old', ['old']],
    ['beef', ['now', 'old']],
    ['web.node1.each', ['each']],
    ['other.1.now', []],
    ['web.2', []],
    ['web.0', []],
    ['nosuch', []],
    ['', []],
  ]
  for (const [reference, tasks] of cases)
    assert.deepEqual(
      store.view((view) =>
        tasksOfContainer(view, reference)
          .map(({ id }) => id)
          .sort(),
      ),
      tasks,
      reference,
    )
})

test('a list of tasks searches for only one container', async () => {
  const handlers = taskHandlers({ store: memoryStore() } as unknown as ControlParts)
  const search = (...values: string[]) => handlers.listTasks({ filters: { _container: { values } } })
  assert.deepEqual((await search('a')).tasks, [])
  await assert.rejects(search('a', 'b'), { code: 'bad-filter' })
})

interface Sketch {
  readonly containerName?: string
  readonly isDelegated?: boolean
  readonly containerId?: string
  /** The state of each slot's task. */
  readonly states?: readonly TaskState[]
}

/** Creates services by their full names. Returns a function that gives the slots which a reference finds. */
async function createFinder(services: Readonly<Record<string, Sketch>>): Promise<(reference: string) => string> {
  const store = memoryStore()
  await store.update((view) => {
    for (const [name, sketch] of Object.entries(services)) {
      const { containerName, isDelegated, containerId = 'f00d', states = [TaskState.RUNNING] } = sketch
      const labels = { [STACK_LABEL]: name.split('_')[0]!, ...(isDelegated && { [CONFINED_LABEL]: '' }) }
      const spec = { annotations: { name, labels }, composeKeys: { containerName } }
      view.create('service', Service.fromPartial({ id: name, spec }))
      for (const [index, state] of states.entries()) {
        const status = { state, container: { containerId } }
        view.create('task', Task.fromPartial({ id: `task${index}${name}`, serviceId: name, slot: index + 1, status }))
      }
    }
  })
  return (reference) =>
    store.view((view) =>
      tasksOfContainer(view, reference)
        .map(({ serviceId, slot }) => `${serviceId}.${slot}`)
        .join(),
    )
}

test('a replica is found by its names from Compose, also after it has ended', async () => {
  const find = await createFinder({
    shop_db: { containerName: 'postgres', states: [TaskState.FAILED] },
    'shop_web-2': { states: [TaskState.RUNNING, TaskState.RUNNING] },
  })
  for (const name of ['postgres', 'shop-db-1', 'shop_db_1']) assert.equal(find(name), 'shop_db.1')
  assert.equal(find('shop-web-2-2'), 'shop_web-2.2')
  for (const name of ['shop-db', 'shop-db-0', 'shop-db-2', 'shop-web-2']) assert.equal(find(name), '')
})

test('a container_name comes after services, slots and ids, but before a short prefix of an id', async () => {
  const winners = { shop_db: 'shop_db.1', 'shop_db.1': 'shop_db.1', beef01000000: 'shop_db.1', beef: 'blog_db.1' }
  for (const [containerName, winner] of Object.entries(winners)) {
    const find = await createFinder({ shop_db: { containerId: CONTAINER }, blog_db: { containerName } })
    assert.equal(find(containerName), winner)
  }
})

test("a deployer's container_name counts only if it begins with the name of its stack", async () => {
  const shop_db = { containerName: 'postgres', containerId: CONTAINER }
  const findContested = async (containerName: string): Promise<string> => {
    const find = await createFinder({ shop_db, blog_db: { containerName, isDelegated: true } })
    return find(containerName)
  }
  for (const name of ['postgres', 'shop-db-1', 'beef']) assert.equal(await findContested(name), 'shop_db.1')
  for (const name of ['blog', 'blog-data', 'blog_data']) assert.equal(await findContested(name), 'blog_db.1')
  await assert.rejects(findContested('blogger'), { code: 'no-such-container' })
})

test('a name of several replicas is refused, even while one of its services has no task', async () => {
  const find = await createFinder({
    'shop_eu-db': { containerName: 'postgres' },
    'shop-eu_db': { containerName: 'postgres', states: [] },
    shop_web: { containerName: 'web', states: [TaskState.RUNNING, TaskState.RUNNING] },
  })
  for (const name of ['postgres', 'shop-eu-db-1', 'web']) assert.throws(() => find(name), { code: 'ambiguous-name' })
})
