/** Finding a task's container by a name or id. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Service, Task, TaskState } from '../../../../proto/gen/objects.ts'
import type { ControlParts } from '../../../../src/manager/control/parts.ts'
import { taskHandlers, tasksOfContainer } from '../../../../src/manager/control/tasks.ts'
import { memoryStore } from './cluster.ts'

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
