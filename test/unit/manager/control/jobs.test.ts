/** How the control API reports jobs. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceList_TaskCounts } from '../../../../proto/gen/control.ts'
import { Task, TaskState } from '../../../../proto/gen/objects.ts'
import { call, serviceSpec, startCluster, type TestCluster } from './cluster.ts'

const { COMPLETE, REJECTED } = TaskState

test('a completed task of a global job no longer counts as desired', async (t) => {
  const cluster = await startCluster({ loops: false })
  t.after(() => cluster.stop())
  const { service } = await cluster.control.createService(
    { spec: serviceSpec('sweep', { mode: { mode: { $case: 'globalJob', value: {} } } }) },
    call,
  )
  const id = service?.id ?? ''
  for (const [at, state] of [TaskState.COMPLETE, TaskState.COMPLETE, TaskState.RUNNING].entries()) {
    await cluster.store.update((view) =>
      view.create(
        'task',
        Task.fromPartial({
          id: `task${at}`,
          serviceId: id,
          nodeId: `n${at}`,
          jobIteration: 0,
          desiredState: TaskState.COMPLETE,
          status: { state },
        }),
      ),
    )
  }
  assert.deepEqual(await countsOf(cluster, id), { running: 1, completed: 2, desired: 1 })
})

test('a rolled back job runs again and has no update in progress', async (t) => {
  const cluster = await startCluster({ loops: false })
  t.after(() => cluster.stop())
  const spec = serviceSpec('sum', {
    mode: { mode: { $case: 'replicatedJob', value: { totalCompletions: 2, maxConcurrent: 1 } } },
  })
  const { service } = await cluster.control.createService({ spec }, call)
  const changed = await cluster.control.updateService(
    {
      reference: 'sum',
      version: service?.meta?.version ?? 0,
      spec: { ...spec, task: { ...spec.task!, forceUpdate: 1 } },
      rollback: false,
      registryAuthFrom: '',
    },
    call,
  )
  const back = await cluster.control.updateService(
    {
      reference: 'sum',
      version: changed.service?.meta?.version ?? 0,
      spec: undefined,
      rollback: true,
      registryAuthFrom: '',
    },
    call,
  )
  assert.equal(back.service?.jobStatus?.iteration, 2)
  assert.equal(back.service?.updateStatus, undefined)
  assert.equal(back.service?.spec?.task?.forceUpdate, 0)
})

for (const { name, states, failure } of [
  { name: 'a job that succeeded after a rejected attempt', states: [REJECTED, COMPLETE], failure: undefined },
  { name: 'a task that is rejected after one that completed', states: [COMPLETE, REJECTED], failure: 'no such image' },
])
  test(`${name} ${failure === undefined ? 'has no' : 'is reported as a'} failure to start`, async (t) => {
    const cluster = await startCluster({ loops: false })
    t.after(() => cluster.stop())
    const mode = { $case: 'replicatedJob' as const, value: { totalCompletions: 1, maxConcurrent: 1 } }
    const { service } = await cluster.control.createService({ spec: serviceSpec('sum', { mode: { mode } }) }, call)
    assert.ok(service)
    for (const state of states) {
      cluster.clock.advance(1000)
      const { id } = await cluster.addTask(service, 1)
      await cluster.store.update((view) => {
        const task = view.get('task', id)
        assert.ok(task?.status)
        view.update('task', { ...task, status: { ...task.status, state, error: 'no such image' } })
      })
    }
    const { updateStatus } = await cluster.control.getService({ reference: 'sum' }, call)
    assert.equal(updateStatus?.message.replace(/^task \w+ cannot start: /, ''), failure)
  })

async function countsOf(cluster: TestCluster, serviceId: string): Promise<ServiceList_TaskCounts | undefined> {
  return (await cluster.control.listServices({ filters: {} }, call)).counts[serviceId]
}
