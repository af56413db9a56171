import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  NetworkSpec,
  Node,
  NodeState,
  TaskState,
  TaskStatus,
  type Network,
  type Service,
  type Task,
} from '../../../../proto/gen/objects.ts'
import { createAllocator } from '../../../../src/manager/allocator/index.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { createAttachmentHandlers } from '../../../../src/manager/control/index.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { createTaskReaper } from '../../../../src/manager/orchestrator/index.ts'
import { makeNode } from '../scheduler/builders.ts'
import { call, serviceSpec, startCluster, type ClusterOptions, type TestCluster } from '../control/cluster.ts'

async function started(options: ClusterOptions = {}, localSubnets: readonly string[] = []): Promise<TestCluster> {
  const cluster = await startCluster(options)
  await cluster.addNode(makeNode('n1', { localSubnets }))
  return cluster
}

async function network(
  cluster: TestCluster,
  name: string,
  changes: Parameters<typeof NetworkSpec.fromPartial>[0] = {},
): Promise<Network> {
  const { id } = await cluster.control.createNetwork(
    { spec: NetworkSpec.fromPartial({ annotations: { name }, ...changes }) },
    call,
  )
  await cluster.settle()
  return cluster.store.view((view) => view.get('network', id)) as Network
}

async function service(
  cluster: TestCluster,
  name: string,
  changes: Parameters<typeof serviceSpec>[1] = {},
): Promise<Service> {
  const reply = await cluster.control.createService({ spec: serviceSpec(name, changes) }, call)
  await cluster.settle()
  return cluster.store.view((view) => view.get('service', reply.service?.id ?? '')) as Service
}

const onNetworks = (...targets: string[]): Parameters<typeof serviceSpec>[1] => ({
  task: {
    runtime: { $case: 'container', value: { image: 'busybox' } },
    networks: targets.map((target) => ({ target })),
  },
})

async function task(cluster: TestCluster, of: Service, slot = 1): Promise<Task> {
  const { id } = await cluster.addTask(of, slot)
  await cluster.settle()
  return current(cluster, id) as Task
}

const current = (cluster: TestCluster, id: string): Task | undefined =>
  cluster.store.view((view) => view.get('task', id))
const addressesOf = (item: Task | undefined): readonly string[] =>
  (item?.networks ?? []).flatMap((attachment) => attachment.addresses)

async function report(cluster: TestCluster, id: string, state: TaskState): Promise<void> {
  await cluster.store.update((view) => {
    const known = view.get('task', id) as Task
    view.update('task', { ...known, status: { ...(known.status as NonNullable<Task['status']>), state } })
  })
  await cluster.settle()
}

async function setNode(cluster: TestCluster, id: string, state: NodeState): Promise<void> {
  await cluster.store.update((view) => {
    const node = view.get('node', id) as Node
    view.update('node', { ...node, status: { ...(node.status as NonNullable<Node['status']>), state } })
  })
  await cluster.settle()
}

test('a new cluster has ingress as a /16, and the networks of the nodes', async () => {
  const cluster = await started()
  const networks = cluster.store.view((view) => [...view.list('network')])
  assert.deepEqual(networks.map((item) => item.spec?.annotations?.name).sort(), ['bridge', 'host', 'ingress'])
  const ingress = networks.find((item) => item.spec?.ingress)
  assert.deepEqual(
    ingress?.ipam?.configs.map(({ subnet, gateway }) => [subnet, gateway]),
    [['10.0.0.0/16', '10.0.0.1']],
  )
  assert.ok(ingress.vni >= 4096 && ingress.vni < 2 ** 24, String(ingress.vni))
  const node = cluster.store.view((view) => view.get('node', 'n1'))
  assert.equal(node?.ordinal, 1)
  assert.deepEqual(
    node.attachments.map(({ addresses }) => addresses),
    [['10.0.0.2/16']],
  )
  await cluster.stop()
})

test('subnets come from the configured pools, and avoid node routes and other networks', async () => {
  const cluster = await started({ pool: ['10.20.0.0/16'], subnetSize: 24 }, [
    '10.20.1.0/25',
    '10.20.16.0/24',
    '192.168.1.0/24',
  ])
  const ingress = cluster.store.view((view) => [...view.list('network')].find((item) => item.spec?.ingress))
  assert.equal(ingress?.ipam?.configs[0]?.subnet, '10.20.32.0/20')
  const subnets = [await network(cluster, 'a'), await network(cluster, 'b')].map(
    (item) => item.ipam?.configs[0]?.subnet,
  )
  assert.deepEqual(subnets, ['10.20.0.0/24', '10.20.2.0/24'])
  await cluster.stop()
})

test('ingress waits three seconds for a node to report its routes', async () => {
  const cluster = await startCluster()
  await cluster.settle()
  const vni = (): number | undefined =>
    cluster.store.view((view) => [...view.list('network')].find((item) => item.spec?.ingress)?.vni)
  assert.equal(vni(), 0)
  cluster.clock.advance(3_000)
  await cluster.settle()
  assert.ok(Number(vni()) >= 4096)
  await cluster.stop()
})

test('tasks report an exhausted pool, and continue when a network is removed', async () => {
  const cluster = await started({ pool: ['10.20.0.0/24'], subnetSize: 26 })
  await network(cluster, 'b')
  await network(cluster, 'c')
  await network(cluster, 'd')
  const full = await network(cluster, 'e')
  assert.equal(
    full.allocationError,
    'no free subnet in the default address pools; remove unused networks, or give this one a --subnet',
  )
  const of = await service(cluster, 'web', onNetworks('e'))
  const waiting = await task(cluster, of)
  assert.equal(waiting.status?.state, TaskState.NEW)
  assert.equal(
    waiting.status.error,
    'network e cannot be used: no free subnet in the default address pools; remove unused networks, or give this one a --subnet',
  )
  await cluster.control.removeNetwork({ reference: 'c', force: false }, call)
  await cluster.settle()
  assert.equal(current(cluster, waiting.id)?.status?.state, TaskState.ASSIGNED)
  await cluster.stop()
})

test('the subnet and VNI of a removed network are not reused until its tasks have stopped', async () => {
  const cluster = await started({ pool: ['10.20.0.0/24'], subnetSize: 26 })
  const removed = await network(cluster, 'old')
  const of = await service(cluster, 'web', onNetworks('old'))
  const stopping = await task(cluster, of)
  await cluster.control.removeService({ reference: 'web', force: false }, call)
  // The orchestrator does this for the tasks of a removed service.
  await cluster.store.update((view) =>
    view.update('task', { ...(current(cluster, stopping.id) as Task), desiredState: TaskState.REMOVE }),
  )
  await cluster.control.removeNetwork({ reference: 'old', force: false }, call)
  const second = await network(cluster, 'new')
  const third = await network(cluster, 'other')
  assert.deepEqual(
    [removed, second, third].map(({ ipam }) => ipam?.configs[0]?.subnet),
    ['10.20.0.64/26', '10.20.0.128/26', '10.20.0.192/26'],
  )
  assert.equal(new Set([removed, second, third].map(({ vni }) => vni)).size, 3)
  const waiting = await network(cluster, 'last')
  assert.equal(
    waiting.allocationError,
    'no free subnet in the default address pools; remove unused networks, or give this one a --subnet',
  )
  // Simulate a new leader.
  await cluster.allocator.stop()
  await cluster.allocator.start()
  await cluster.settle()
  assert.equal(cluster.store.view((view) => view.get('network', waiting.id))?.allocationError, waiting.allocationError)
  await report(cluster, stopping.id, TaskState.SHUTDOWN)
  const allocated = cluster.store.view((view) => view.get('network', waiting.id))
  assert.equal(allocated?.ipam?.configs[0]?.subnet, '10.20.0.64/26')
  await cluster.stop()
})

test('a subnet that was requested waits until the tasks of a removed network in it have stopped', async () => {
  const cluster = await started()
  const fixed = { ipam: { configs: [{ subnet: '10.66.0.0/24' }] } }
  await network(cluster, 'fixed', fixed)
  const stopping = await task(cluster, await service(cluster, 'web', onNetworks('fixed')))
  await cluster.control.removeService({ reference: 'web', force: false }, call)
  await cluster.store.update((view) =>
    view.update('task', { ...(current(cluster, stopping.id) as Task), desiredState: TaskState.REMOVE }),
  )
  await cluster.control.removeNetwork({ reference: 'fixed', force: false }, call)
  const again = await network(cluster, 'fixed', fixed)
  assert.match(again.allocationError, /^subnet 10\.66\.0\.0\/24 is in use until/)
  await report(cluster, stopping.id, TaskState.SHUTDOWN)
  assert.equal(cluster.store.view((view) => view.get('network', again.id))?.ipam?.configs[0]?.subnet, '10.66.0.0/24')
  await cluster.stop()
})

test('a task reports an exhausted network, and continues when an address is free', async () => {
  const cluster = await started()
  await network(cluster, 'small', { ipam: { configs: [{ subnet: '10.99.0.0/29' }] } })
  const of = await service(cluster, 'web', onNetworks('small'))
  assert.deepEqual(
    of.endpoint?.virtualIps.map(({ address }) => address),
    ['10.99.0.2/29'],
  )
  const tasks: Task[] = []
  for (let slot = 1; slot <= 5; slot += 1) tasks.push(await task(cluster, of, slot))
  assert.deepEqual(tasks.map(addressesOf), [['10.99.0.3/29'], ['10.99.0.4/29'], ['10.99.0.5/29'], ['10.99.0.6/29'], []])
  const last = tasks[4] as Task
  assert.equal(last.status?.error, 'no free address in network small')
  await report(cluster, (tasks[1] as Task).id, TaskState.SHUTDOWN)
  assert.deepEqual(addressesOf(current(cluster, last.id)), ['10.99.0.4/29'])
  assert.equal(current(cluster, last.id)?.status?.error, '')
  await cluster.stop()
})

test('addresses that were freed are used again last', async () => {
  const cluster = await started()
  await network(cluster, 'small', { ipam: { configs: [{ subnet: '10.99.0.0/29' }] } })
  const of = await service(cluster, 'web', onNetworks('small'))
  const first = await task(cluster, of, 1)
  await report(cluster, first.id, TaskState.FAILED)
  const later = [
    await task(cluster, of, 2),
    await task(cluster, of, 3),
    await task(cluster, of, 4),
    await task(cluster, of, 5),
  ]
  assert.deepEqual(later.flatMap(addressesOf), ['10.99.0.4/29', '10.99.0.5/29', '10.99.0.6/29', '10.99.0.3/29'])
  await cluster.stop()
})

test('the address of a task on a silent node stays taken, under the next leader too, until the node says that it ended, or is removed', async (context) => {
  const cases: readonly [string, (cluster: TestCluster, taskId: string) => Promise<void>][] = [
    ['it says so', (cluster, taskId) => setStatus(cluster, taskId, TaskState.SHUTDOWN)],
    ['it is removed', async (cluster) => cluster.store.update((view) => view.remove('node', 'n1'))],
    [
      'it is removed, the task being an orphan',
      async (cluster, taskId) => {
        await setStatus(cluster, taskId, TaskState.ORPHANED)
        await cluster.store.update((view) => view.remove('node', 'n1'))
      },
    ],
  ]
  for (const [name, end] of cases) {
    await context.test(name, async () => {
      const cluster = await started()
      let leader = await lead(cluster)
      await network(cluster, 'tiny', { ipam: { configs: [{ subnet: '10.99.0.0/29', range: '10.99.0.2/31' }] } })
      const of = await service(cluster, 'web', onNetworks('tiny'))
      const held = await task(cluster, of, 1)
      assert.deepEqual(addressesOf(held), ['10.99.0.3/29'])
      await setStatus(cluster, held.id, TaskState.RUNNING)
      await setNode(cluster, 'n1', NodeState.DOWN)
      // Simulate scaling down: the reaper deletes the task as soon as it cannot run any more.
      await cluster.store.update((view) =>
        view.update('task', { ...(current(cluster, held.id) as Task), desiredState: TaskState.REMOVE }),
      )
      await cluster.settle()
      await leader.resign()
      leader = await lead(cluster)
      const next = await task(cluster, of, 2)
      assert.equal(next.status?.error, 'no free address in network tiny')
      await end(cluster, held.id)
      await cluster.settle()
      assert.deepEqual(addressesOf(current(cluster, next.id)), ['10.99.0.3/29'])
      assert.equal(
        cluster.store.view((view) => view.get('task', held.id)),
        undefined,
      )
      await leader.resign()
      await cluster.stop()
    })
  }
})

test('a new leader also reuses freed addresses last', async () => {
  const cluster = await started()
  let leader = await lead(cluster)
  await network(cluster, 'a', { ipam: { configs: [{ subnet: '10.99.0.0/29' }] } })
  const of = await service(cluster, 'web', onNetworks('a'))
  const tasks = [await task(cluster, of, 1), await task(cluster, of, 2), await task(cluster, of, 3)]
  assert.deepEqual(tasks.flatMap(addressesOf), ['10.99.0.3/29', '10.99.0.4/29', '10.99.0.5/29'])
  // Release the last address first. Alone, it would look as if it had never been allocated.
  for (const { id } of [...tasks].reverse()) {
    cluster.clock.advance(1_000)
    await setStatus(cluster, id, TaskState.SHUTDOWN)
  }
  await leader.resign()
  leader = await lead(cluster)
  const later = [await task(cluster, of, 1), await task(cluster, of, 2), await task(cluster, of, 3)]
  assert.deepEqual(later.flatMap(addressesOf), ['10.99.0.6/29', '10.99.0.5/29', '10.99.0.4/29'])
  await leader.resign()
  await cluster.stop()
})

/** Replaces the allocator and the reaper, as a new leader does. */
async function lead(cluster: TestCluster): Promise<{ resign(): Promise<void> }> {
  await cluster.allocator.stop()
  const components = { store: cluster.store, clock: cluster.clock, random: seededRandom(3), logger: silentLogger }
  const loops = [createAllocator(components), createTaskReaper(components)]
  for (const loop of loops) await loop.start()
  await cluster.settle()
  return {
    async resign() {
      for (const loop of loops) await loop.stop()
    },
  }
}

async function setStatus(cluster: TestCluster, taskId: string, state: TaskState): Promise<void> {
  await cluster.store.update((view) => {
    const task = current(cluster, taskId) as Task
    const stays = state <= TaskState.RUNNING || task.desiredState > TaskState.SHUTDOWN
    view.update('task', {
      ...task,
      nodeId: 'n1',
      desiredState: stays ? task.desiredState : TaskState.SHUTDOWN,
      status: TaskStatus.fromPartial({ state, timestampMs: cluster.clock.wallMs() }),
    })
  })
  await cluster.settle()
}

test('published ports are chosen from 30000 on, kept over updates, and freed with the service', async () => {
  const cluster = await started()
  const ports = (of: Service): readonly number[] => (of.endpoint?.ports ?? []).map((port) => port.publishedPort)
  const one = await service(cluster, 'one', {
    endpoint: { ports: [{ targetPort: 80 }, { targetPort: 443, publishedPort: 30_001 }] },
  })
  const two = await service(cluster, 'two', { endpoint: { ports: [{ targetPort: 80 }] } })
  assert.deepEqual([ports(one), ports(two)], [[30_000, 30_001], [30_002]])
  await cluster.control.updateService(
    {
      reference: 'two',
      version: (await cluster.control.getService({ reference: 'two' }, call)).meta?.version ?? 0,
      spec: serviceSpec('two', { endpoint: { ports: [{ targetPort: 90 }, { targetPort: 80 }] } }),
      rollback: false,
      registryAuthFrom: '',
    },
    call,
  )
  await cluster.settle()
  assert.deepEqual(ports(await cluster.control.getService({ reference: 'two' }, call)), [30_003, 30_002])
  await cluster.stop()
})

test('a chosen port differs from the fixed ports of the same service', async () => {
  const cluster = await started()
  const ports = [5_005, 0, 0, 30_000].map((publishedPort) => ({ targetPort: 80, publishedPort }))
  const { endpoint } = await service(cluster, 'one', { endpoint: { ports } })
  assert.deepEqual(
    endpoint?.ports.map((port) => port.publishedPort),
    [5_005, 30_001, 30_002, 30_000],
  )
  await cluster.stop()
})

test('a service that gets no address still gives back the ports that it has dropped', async () => {
  const cluster = await started()
  await network(cluster, 'small', { ipam: { configs: [{ subnet: '10.99.0.0/29' }] } })
  for (const name of ['a', 'b', 'c', 'd', 'e']) await service(cluster, name, onNetworks('small'))
  const publishing = (...numbers: number[]) => ({
    endpoint: { ports: numbers.map((publishedPort) => ({ targetPort: publishedPort || 80, publishedPort })) },
  })
  const readWeb = () => cluster.control.getService({ reference: 'web' }, call)
  const updateWeb = async (changes: Parameters<typeof serviceSpec>[1]): Promise<readonly number[] | undefined> => {
    const version = (await readWeb()).meta?.version ?? 0
    const spec = serviceSpec('web', changes)
    await cluster.control.updateService(
      { reference: 'web', version, spec, rollback: false, registryAuthFrom: '' },
      call,
    )
    await cluster.settle()
    return (await readWeb()).endpoint?.ports.map((port) => port.publishedPort)
  }
  await service(cluster, 'web', publishing(9_001, 9_002, 0))

  assert.deepEqual(await updateWeb({ ...onNetworks('small'), ...publishing(0, 9_002) }), [9_002, 30_000])
  assert.equal((await task(cluster, await readWeb())).status?.error, 'no free address in network small')
  const other = await service(cluster, 'other', publishing(9_001))
  assert.equal(other.endpoint?.ports[0]?.publishedPort, 9_001)
  assert.deepEqual(await updateWeb(publishing(9_002, 9_003, 0)), [9_002, 9_003, 30_000])
  await cluster.stop()
})

test('dnsrr has no virtual IP, and leaving a network frees its virtual IP', async () => {
  const cluster = await started()
  await network(cluster, 'a')
  const vip = await service(cluster, 'vip', onNetworks('a'))
  assert.equal(vip.endpoint?.virtualIps.length, 1)
  const dnsrr = await service(cluster, 'dnsrr', { ...onNetworks('a'), endpoint: { mode: 1 } })
  assert.deepEqual(dnsrr.endpoint?.virtualIps, [])
  await cluster.control.updateService(
    {
      reference: 'vip',
      version: vip.meta?.version ?? 0,
      spec: serviceSpec('vip'),
      rollback: false,
      registryAuthFrom: '',
    },
    call,
  )
  await cluster.settle()
  assert.deepEqual((await cluster.control.getService({ reference: 'vip' }, call)).endpoint?.virtualIps, [])
  await cluster.stop()
})

test('a new leader allocates nothing twice', async () => {
  const cluster = await started()
  await network(cluster, 'a')
  const of = await service(cluster, 'web', { ...onNetworks('a'), endpoint: { ports: [{ targetPort: 80 }] } })
  await task(cluster, of, 1)
  await cluster.allocator.stop()
  const next = createAllocator({ store: cluster.store, clock: cluster.clock, logger: silentLogger })
  await next.start()
  await cluster.addNode(makeNode('n2'))
  await task(cluster, of, 2)
  await service(cluster, 'other', { ...onNetworks('a'), endpoint: { ports: [{ targetPort: 80 }] } })
  await network(cluster, 'b')
  const held = cluster.store.view((view) => [
    ...[...view.list('task')].flatMap(addressesOf),
    ...[...view.list('service')].flatMap((item) => (item.endpoint?.virtualIps ?? []).map(({ address }) => address)),
    ...[...view.list('node')].flatMap((item) => item.attachments.flatMap(({ addresses }) => addresses)),
    ...[...view.list('service')].flatMap((item) =>
      (item.endpoint?.ports ?? []).map((port) => String(port.publishedPort)),
    ),
    ...[...view.list('network')].filter((item) => !item.nodeLocal).map((item) => String(item.vni)),
    ...[...view.list('node')].map((item) => `ordinal ${item.ordinal}`),
  ])
  assert.equal(new Set(held).size, held.length, held.join(' '))
  await next.stop()
  await cluster.stop()
})

test('a task on the network of its node gets no address there', async () => {
  const cluster = await started()
  const of = await service(cluster, 'web', onNetworks('host'))
  const item = await task(cluster, of)
  assert.equal(item.status?.state, TaskState.ASSIGNED)
  assert.deepEqual(
    item.networks.map(({ addresses }) => addresses),
    [[]],
  )
  await cluster.stop()
})

test('nodes get addresses on a replaced ingress network', async () => {
  const cluster = await started()
  await cluster.control.removeNetwork({ reference: 'ingress', force: false }, call)
  await cluster.settle()
  const attachments = (): Node['attachments'] => cluster.store.view((view) => view.get('node', 'n1'))?.attachments ?? []
  assert.deepEqual(attachments(), [])
  const { id } = await network(cluster, 'mesh', { ingress: true, ipam: { configs: [{ subnet: '10.77.0.0/24' }] } })
  assert.deepEqual(
    attachments().map(({ networkId, addresses }) => [networkId, addresses]),
    [[id, ['10.77.0.2/24']]],
  )
  await cluster.stop()
})

test('standalone containers attach with an address of their choice, which is taken once', async () => {
  const cluster = await started()
  await network(cluster, 'open', { attachable: true })
  await network(cluster, 'closed')
  const attachments = createAttachmentHandlers({ store: cluster.store, clock: cluster.clock, random: systemRandom })
  const agent = { ...call, caller: { kind: 'node', nodeId: 'n1', role: 'worker', address: '192.0.2.1' } } as const
  const request = {
    network: 'open',
    containerId: 'c1',
    containerName: 'postgres',
    addresses: ['10.1.0.77'],
    aliases: ['db'],
  }
  await assert.rejects(attachments.attach({ ...request, aliases: ['x'.repeat(500_000)] }, agent), {
    code: 'attachment-too-large',
  })
  const attached = await attachments.attach(request, agent)
  assert.deepEqual(
    attached.networks.map(({ addresses, aliases }) => [addresses, aliases]),
    [[['10.1.0.77/24'], ['db']]],
  )
  assert.deepEqual([attached.nodeId, attached.annotations?.name], ['n1', 'postgres'])
  await assert.rejects(attachments.attach(request, agent), {
    message: 'address 10.1.0.77 is already in use in network open',
  })
  await assert.rejects(attachments.attach({ ...request, network: 'closed' }, agent), {
    message: 'network closed not manually attachable',
  })
  await assert.rejects(
    attachments.detach({ reference: attached.id }, { ...agent, caller: { ...agent.caller, nodeId: 'n2' } }),
    { code: 'task-of-another-node' },
  )
  await attachments.detach({ reference: attached.id }, agent)
  await attachments.detach({ reference: attached.id }, agent)
  await cluster.settle()
  assert.deepEqual(addressesOf(await attachments.attach(request, agent)), ['10.1.0.77/24'])
  assert.equal(
    cluster.store.view((view) => view.count('task')),
    1,
  )
  await cluster.stop()
})

test('an IPv6 overlay has a subnet of each family, and a requested IPv6 address selects its IPv4 pair', async () => {
  const cluster = await started()
  const { ipam } = await network(cluster, 'open', {
    attachable: true,
    ipv6: true,
    ipam: { configs: [{ subnet: 'fd00:9::/64' }] },
  })
  assert.deepEqual(
    ipam?.configs.map(({ subnet, gateway }) => [subnet, gateway]),
    [
      ['10.1.0.0/24', '10.1.0.1'],
      ['fd00:9::/64', 'fd00:9::1'],
    ],
  )
  const { ipam: chosen } = await network(cluster, 'chosen', { ipv6: true })
  assert.match(chosen?.configs[1]?.subnet ?? '', /^fd.*::\/64$/)
  const attachments = createAttachmentHandlers({ store: cluster.store, clock: cluster.clock, random: systemRandom })
  const agent = { ...call, caller: { kind: 'node', nodeId: 'n1', role: 'worker', address: '192.0.2.1' } } as const
  const request = {
    network: 'open',
    containerId: 'c1',
    containerName: 'postgres',
    addresses: ['fd00:9::4d'],
    aliases: [],
  }
  assert.deepEqual(addressesOf(await attachments.attach(request, agent)), ['10.1.0.77/24'])
  await assert.rejects(attachments.attach({ ...request, addresses: ['10.1.0.5', 'fd00:9::6'] }, agent), {
    code: 'addresses-unpaired',
  })
  await assert.rejects(attachments.attach({ ...request, addresses: ['fd00:9::1:5'] }, agent), {
    code: 'address-outside',
  })
  await cluster.stop()
})
