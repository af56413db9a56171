import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Node, NodeState, Task, TaskState, type Service } from '../../../../proto/gen/objects.ts'
import { makeNode } from '../scheduler/builders.ts'
import { call, serviceSpec, startCluster } from './cluster.ts'

test('a service that is created gets its addresses, its tasks go through PENDING to ASSIGNED, and it can be removed', async () => {
  const cluster = await startCluster()
  await cluster.addNode(makeNode('n1'))
  await cluster.addNode(makeNode('n2'))
  await cluster.control.createNetwork(
    {
      spec: {
        annotations: { name: 'back', labels: {} },
        driver: undefined,
        ipv6: false,
        internal: false,
        attachable: false,
        ingress: false,
        ipam: undefined,
        configFrom: '',
        globalPlugin: false,
      },
    },
    call,
  )
  await cluster.settle()
  const { service } = await cluster.control.createService(
    {
      spec: serviceSpec('web', {
        task: { runtime: { $case: 'container', value: { image: 'busybox' } }, networks: [{ target: 'back' }] },
        endpoint: { ports: [{ targetPort: 80 }] },
      }),
    },
    call,
  )
  await cluster.settle()
  const id = (service as Service).id
  const stored = await cluster.control.getService({ reference: 'web' }, call)
  assert.deepEqual(
    stored.endpoint?.ports.map((port) => port.publishedPort),
    [30_000],
  )
  assert.deepEqual(
    stored.endpoint.virtualIps.map(({ address }) => address),
    ['10.0.0.4/16', '10.1.0.2/24'],
  )
  const first = await cluster.addTask(stored, 1)
  const second = await cluster.addTask(stored, 2)
  await cluster.settle()
  const tasks = [first, second].map((task) => cluster.store.view((view) => view.get('task', task.id)))
  assert.deepEqual(
    tasks.map((task) => task?.status?.state),
    [TaskState.ASSIGNED, TaskState.ASSIGNED],
  )
  assert.deepEqual(tasks.map((task) => task?.nodeId).sort(), ['n1', 'n2'])
  assert.deepEqual(
    tasks.map((task) => task?.networks.map(({ addresses }) => addresses)),
    [
      [['10.0.0.5/16'], ['10.1.0.3/24']],
      [['10.0.0.6/16'], ['10.1.0.4/24']],
    ],
  )
  const list = await cluster.control.listServices({ filters: {} }, call)
  assert.deepEqual(list.counts[id], { running: 0, desired: 1, completed: 0 })
  await cluster.control.removeService({ reference: id.slice(0, 8), force: false }, call)
  await assert.rejects(cluster.control.getService({ reference: 'web' }, call), {
    code: 'service-not-found',
    message: 'service web not found',
  })
  await cluster.stop()
})

test('a task on a down node does not count as running', async (t) => {
  const cluster = await startCluster({ loops: false })
  t.after(() => cluster.stop())
  const { service } = await cluster.control.createService({ spec: serviceSpec('web') }, call)
  const id = service?.id ?? ''
  for (const [at, state] of [NodeState.READY, NodeState.UNKNOWN, NodeState.DOWN].entries()) {
    await cluster.store.update((view) => {
      view.create('node', Node.fromPartial({ id: `node${at}`, status: { state } }))
      view.create(
        'task',
        Task.fromPartial({
          id: `task${at}`,
          serviceId: id,
          nodeId: `node${at}`,
          desiredState: TaskState.RUNNING,
          status: { state: TaskState.RUNNING },
        }),
      )
    })
  }
  assert.equal((await cluster.control.listServices({ filters: {} }, call)).counts[id]?.running, 2)
})
