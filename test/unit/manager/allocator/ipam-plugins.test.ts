import assert from 'node:assert/strict'
import { test } from 'node:test'
import { IpamQuery_Method as Method, type IpamAnswer, type IpamQuery } from '../../../../proto/gen/control.ts'
import { TaskState, type Service } from '../../../../proto/gen/objects.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { createAttachmentHandlers } from '../../../../src/manager/control/index.ts'
import { AddressPlugin } from '../../../kit/address-plugin.ts'
import { call } from '../control/cluster.ts'
import { DOWN, PluginCluster } from './plugin-cluster.ts'

/** Starts a cluster with the gateway .254, the virtual IP .200 and one task at .199. */
async function withTask(): Promise<{ lab: PluginCluster; web: Service; first: string }> {
  const lab = await PluginCluster.start()
  await lab.addNetwork('leased', { attachable: true })
  const web = await lab.addService('web', 'leased')
  return { lab, web, first: await lab.addTask(web) }
}

const inFirstPool = (...lasts: number[]): string[] => lasts.map((last) => `10.77.1.${last}`)
const never = (): Promise<never> => new Promise(() => undefined)

async function attach({ cluster }: PluginCluster, network: string, ...addresses: string[]): Promise<string> {
  const caller = { kind: 'node', nodeId: 'n1', role: 'worker', address: '' } as const
  const request = { network, addresses, aliases: [], containerId: 'c', containerName: 'c' }
  const attached = createAttachmentHandlers({ ...cluster, random: systemRandom }).attach(request, { ...call, caller })
  attached.catch(() => undefined)
  await cluster.settle()
  // The scheduler does this.
  for (const { id, status } of cluster.store.view((view) => [...view.tasks({ nodeId: 'n1' })]))
    if (status?.state === TaskState.PENDING)
      await cluster.store.update((view) =>
        view.update('task', { ...view.get('task', id)!, status: { ...status, state: TaskState.ASSIGNED } }),
      )
  return (await attached).networks[0]!.addresses.join()
}

test('the subnet, the gateway, virtual IPs and the addresses of tasks and containers come from the plugin', async () => {
  const { lab, web, first } = await withTask()
  const [{ subnet, gateway } = assert.fail()] = lab.network('leased').ipam!.configs
  assert.deepEqual([subnet, gateway], ['10.77.1.0/24', '10.77.1.254'])
  assert.equal(web.endpoint?.virtualIps[0]?.address, '10.77.1.200/24')
  assert.equal(lab.shown(first), '10.77.1.199/24')
  assert.equal(await attach(lab, 'leased'), '10.77.1.198/24')
  assert.equal(await attach(lab, 'leased', '10.77.1.7'), '10.77.1.7/24')
  await assert.rejects(attach(lab, 'leased', '10.77.1.199'), /address 10\.77\.1\.199 is already in use/)
  await assert.rejects(attach(lab, 'leased', '10.77.2.1'), /is outside the network's subnets/)
  assert.deepEqual(lab.plugin.held(), inFirstPool(198, 199, 200, 254, 7))
})

test('the plugin gets the subnets of the spec, and the next is used when the first is full', async () => {
  const lab = await PluginCluster.start()
  lab.plugin.capacity = 1
  const configs = [
    { subnet: '10.60.0.0/24', gateway: '10.60.0.9', reserved: { printer: '10.60.0.5' } },
    { subnet: '10.61.0.0/24' },
  ]
  await lab.addNetwork('two', { ipam: { configs } })
  const web = await lab.addService('web', 'two')
  const first = await lab.addTask(web)
  const second = await lab.addTask(web)
  assert.deepEqual(lab.plugin.held(), ['10.60.0.200', '10.60.0.5', '10.60.0.9', '10.61.0.200', '10.61.0.254'])
  assert.match(lab.shown(second), /^no address in network two: IPAM plugin lan: the pool is full$/)
  assert.equal(await attach(lab, (await lab.addNetwork('six', { ipv6: true, attachable: true })).id), '10.77.1.200/24')
  assert.match(lab.network('six').ipam?.configs[1]?.subnet ?? '', /^fd.*\/64$/)
  await lab.report(first, TaskState.FAILED)
  assert.equal(lab.shown(second), '10.61.0.200/24')
})

test('the nodes get their addresses on an ingress network from the plugin', async () => {
  const lab = await PluginCluster.start()
  await lab.remove('network', lab.network('ingress').id)
  await lab.addNetwork('entry', { ingress: true })
  assert.deepEqual(
    lab.cluster.store.view((view) => view.get('node', 'n1')?.attachments[0]?.addresses),
    ['10.77.1.200/24'],
  )
  await lab.remove('node', 'n1')
  assert.deepEqual(lab.plugin.held(), inFirstPool(254))
})

test('an address is released when its task has ended or its node is removed, and the pool after that', async () => {
  const { lab, web, first } = await withTask()
  const orphan = await lab.addTask(web)
  await lab.report(orphan, TaskState.ORPHANED)
  await lab.remove('service', web.id)
  await lab.remove('network', lab.network('leased').id)
  assert.deepEqual(lab.plugin.held(), inFirstPool(198, 199, 254))
  const again = await lab.addNetwork('again', { ipam: { configs: [{ subnet: '10.77.1.0/24' }] } })
  assert.match(again.allocationError, /not yet released/)
  await lab.report(first, TaskState.SHUTDOWN)
  assert.deepEqual(lab.plugin.held(), inFirstPool(198, 254))
  await lab.remove('node', 'n1')
  assert.equal(lab.plugin.pools.size, 0)
  await lab.wait()
  assert.equal(lab.network('again').ipam?.configs[0]?.subnet, '10.77.1.0/24')
})

test('a plugin that is down shows its message, and gets the releases when it is back', async () => {
  const { lab, web, first } = await withTask()
  lab.fault = DOWN
  await lab.report(first, TaskState.FAILED)
  await lab.addNetwork('late')
  const tasks = [
    await lab.addTask(web),
    await lab.addTask(await lab.addService('db', 'leased')),
    await lab.addTask(await lab.addService('cache', 'late')),
  ]
  for (const id of tasks) assert.match(lab.shown(id), /network .*: IPAM plugin lan: the plugin accepts no connection$/)
  await assert.rejects(attach(lab, 'leased'), /accepts no connection/)
  await lab.heal()
  assert.deepEqual(
    tasks.map((id) => lab.shown(id)),
    ['10.77.1.199/24', '10.77.1.197/24', '10.77.2.199/24'],
  )
})

test('a call that hangs delays only its own network, and a late address is released', async () => {
  const { lab, web } = await withTask()
  const late = Promise.withResolvers<undefined>()
  lab.fault = (query) => (query.poolId.startsWith('10.77.1.') ? late.promise.then(() => lab.respond(query)) : undefined)
  const waiting = await lab.addTask(web)
  await lab.addNetwork('other')
  await lab.addNetwork('plain', { ipam: { driver: { name: 'default' } } })
  assert.equal(lab.shown(await lab.addTask(await lab.addService('db', 'other', 'plain'))).split(',').length, 2)
  assert.equal(lab.shown(waiting), '')
  await lab.remove('task', waiting)
  late.resolve(undefined)
  await lab.cluster.settle()
  assert.deepEqual(lab.plugin.held().slice(0, 4), [...inFirstPool(199, 200, 254), '10.77.2.199'])
  lab.fault = never
  const pending = await lab.addTask(web)
  await lab.wait(40_000)
  assert.match(lab.shown(pending), /the leader's essaimd does not respond$/)
})

test('a container waits for the pool of a new network', async () => {
  const lab = await PluginCluster.start()
  lab.fault = (query) => new Promise((resolve) => setImmediate(() => resolve(lab.respond(query))))
  const spec = { ...lab.network('ingress').spec!, annotations: { name: 'new', labels: {} }, ingress: false }
  const ipam = { driver: { name: 'lan', options: {} }, configs: [] }
  await lab.cluster.control.createNetwork({ spec: { ...spec, attachable: true, ipam } }, call)
  assert.equal(await attach(lab, 'new'), '10.77.1.200/24')
})

test('addresses that are kept for a waiting task or service are released when it is removed or changed', async () => {
  const { lab, web } = await withTask()
  await lab.addNetwork('second')
  const both = await lab.addService('both', 'leased', 'second')
  const before = lab.plugin.held()
  lab.fault = ({ poolId }) => (poolId.startsWith('10.77.2.') ? DOWN() : undefined)
  const task = await lab.addTask(both)
  const removed = await lab.addService('a', 'leased', 'second')
  const changed = await lab.addService('b', 'leased', 'second')
  assert.equal(lab.plugin.held().length, before.length + 3)
  await lab.remove('task', task)
  await lab.remove('service', removed.id)
  await lab.cluster.store.update((view) =>
    view.update('service', { ...changed, spec: { ...changed.spec!, task: { ...web.spec!.task!, networks: [] } } }),
  )
  await lab.heal()
  assert.deepEqual(lab.plugin.held(), before)
})

const BAD_ADDRESSES: readonly (readonly [string, RegExp])[] = [
  ['10.77.2.5', /which no host of 10\.77\.1\.0\/24 can have$/],
  ['10.77.1.0', /which no host/],
  ['10.77.1.255', /which no host/],
  ['10.77.1.199/24', /which no host/],
  ['10.77.1.199', /the address 10\.77\.1\.199, which is in use$/],
  ['10.77.1.200', /which is in use$/],
  ['10.77.1.254', /which is in use$/],
]

for (const [address, message] of BAD_ADDRESSES) {
  test(`the address ${address} from the plugin is neither used nor released`, async () => {
    const { lab, web } = await withTask()
    lab.fault = (query) => {
      assert.notEqual(query.method, Method.RELEASE_ADDRESS)
      return query.method === Method.REQUEST_ADDRESS ? { address } : undefined
    }
    const second = await lab.addTask(web)
    assert.match(lab.shown(second), message)
    await lab.heal()
    assert.equal(lab.shown(second), '10.77.1.198/24')
    assert.deepEqual(lab.plugin.held(), inFirstPool(198, 199, 200, 254))
  })
}

test('a container does not get another address than it has asked for', async () => {
  const { lab } = await withTask()
  lab.fault = (query) => (query.method === Method.REQUEST_ADDRESS ? lab.respond({ ...query, address: '' }) : undefined)
  await assert.rejects(attach(lab, 'leased', '10.77.1.7'), /10\.77\.1\.197 instead of 10\.77\.1\.7$/)
  assert.deepEqual(lab.plugin.held(), inFirstPool(199, 200, 254))
})

const BAD_POOLS: readonly (readonly [Partial<IpamAnswer>, RegExp, asked?: string])[] = [
  [{ subnet: '10.0.3.0/24', address: '10.0.3.1' }, /^subnet 10\.0\.3\.0\/24 overlaps with one that is in use$/],
  [{ subnet: '10.77.0.0/16' }, /which another network has$/],
  [{ subnet: '128.0.0.0/2' }, /not a unicast IPv4 subnet from \/8 to \/29$/],
  [{ subnet: '10.9.0.0/30' }, /not a unicast/],
  [{ subnet: '127.0.0.0/24' }, /not a unicast/],
  [{ subnet: 'fd00::/16' }, /not a unicast/],
  [{ subnet: '10.9.0.0/24', address: '10.8.0.1' }, /which no host of 10\.9\.0\.0\/24 can have$/],
  [{ subnet: '10.9.0.0/24' }, /instead of 10\.8\.0\.0\/24$/, '10.8.0.0/24'],
]

for (const [response, message, subnet = ''] of BAD_POOLS) {
  test(`the pool ${JSON.stringify(response)} is refused and given back`, async () => {
    const { lab } = await withTask()
    const calls: IpamQuery[] = []
    lab.fault = (query) => {
      calls.push(query)
      return { ...response, poolId: 'bad' }
    }
    const bad = await lab.addNetwork('bad', { ipam: { configs: [{ subnet }] } })
    assert.match(bad.allocationError, message)
    assert.equal(bad.ipam, undefined)
    assert.ok(calls.some(({ method, poolId }) => method === Method.RELEASE_POOL && poolId === 'bad'))
    await lab.heal()
    assert.notEqual(lab.network('bad').ipam, undefined)
  })
}

test("a pool with another network's id is not given back", async () => {
  const { lab } = await withTask()
  const { poolId = '', subnet } = lab.network('leased').ipam!.configs[0]!
  const methods = new Set<Method>()
  lab.fault = ({ method }) => {
    methods.add(method)
    return { poolId, subnet }
  }
  assert.match((await lab.addNetwork('copy')).allocationError, /which another network has$/)
  assert.ok(!methods.has(Method.RELEASE_POOL) && !methods.has(Method.RELEASE_ADDRESS))
})

const TAKEOVERS: Readonly<Record<string, (lab: PluginCluster) => Promise<void>>> = {
  'a new leader with the same plugin': (lab) => lab.changeLeader(),
  'a new leader with a plugin of its own': async (lab) => {
    lab.plugin = new AddressPlugin()
    await lab.changeLeader()
    assert.deepEqual(lab.plugin.held(), inFirstPool(199, 200, 254))
  },
  'a plugin that has forgotten everything': async (lab) => lab.plugin.pools.clear(),
  'a plugin that has given the id to another pool': async (lab) => {
    const [id] = lab.plugin.pools.keys()
    lab.fault = ({ poolId }) => (poolId === id ? { address: '10.99.0.2' } : undefined)
    lab.plugin.pools.clear()
  },
  'a plugin that has forgotten the addresses': async (lab) => {
    for (const { addresses } of lab.plugin.pools.values()) addresses.clear()
  },
}

for (const [name, takeOver] of Object.entries(TAKEOVERS)) {
  test(`${name} keeps the addresses in use`, async () => {
    const { lab, web, first } = await withTask()
    await takeOver(lab)
    assert.deepEqual([lab.shown(await lab.addTask(web)), lab.shown(first)], ['10.77.1.198/24', '10.77.1.199/24'])
    await lab.wait(60_000)
    await lab.changeLeader()
    await lab.report(first, TaskState.COMPLETE)
    assert.deepEqual(lab.plugin.held(), inFirstPool(198, 200, 254))
  })
}

test('a plugin that offers a forgotten pool to a new network learns that pool again', async () => {
  const { lab } = await withTask()
  lab.plugin.pools.clear()
  await lab.addNetwork('new')
  await lab.wait()
  assert.equal(lab.network('new').ipam?.configs[0]?.subnet, '10.77.2.0/24')
  assert.deepEqual(lab.plugin.held(), [...inFirstPool(199, 200, 254), '10.77.2.254'])
})

test('no address is assigned twice or changed, under random faults and changes of the leader', async () => {
  const { lab, web } = await withTask()
  const { below: pick } = seededRandom(14)
  const running = new Map<string, string>()
  const faults: readonly PluginCluster['fault'][] = [
    undefined,
    undefined,
    DOWN,
    never,
    (query) => ({ ...lab.respond(query), error: 'no reply in time', refused: false }),
    ({ method }) => (method === Method.REQUEST_ADDRESS ? { address: `10.77.1.${190 + pick(12)}` } : undefined),
  ]
  const steps: readonly (() => unknown)[] = [
    async () => running.set(await lab.addTask(web), ''),
    async () => running.set(await lab.addTask(web), ''),
    async () => {
      const id = [...running.keys()][pick(running.size)]
      if (id !== undefined && running.delete(id)) await lab.report(id, TaskState.FAILED)
    },
    () => (lab.fault = faults[pick(faults.length)]),
    () => lab.wait(40_000),
    () => (pick(3) === 0 ? lab.plugin.pools.clear() : lab.changeLeader()),
  ]
  for (let step = 0; step < 400; step += 1) {
    await steps[pick(steps.length)]!()
    for (const [id, before] of running) {
      if (before !== '') assert.equal(lab.shown(id), before)
      else if (lab.shown(id).endsWith('/24')) running.set(id, lab.shown(id))
    }
    const addresses = ['10.77.1.199/24', '10.77.1.200/24', ...running.values()].filter((each) => each !== '')
    assert.equal(new Set(addresses).size, addresses.length, `step ${step}`)
  }
  lab.plugin.capacity = 190
  await lab.heal()
  await lab.wait(40_000)
  await lab.wait()
  for (const id of running.keys()) assert.match(lab.shown(id), /^10\.77\.1\.\d+\/24$/)
})

test('networks that cannot have an IPAM plugin are refused', async () => {
  const lab = await PluginCluster.start()
  await assert.rejects(lab.addNetwork('x', { ipam: { driver: { name: 'null' } } }), /needs addresses/)
  await assert.rejects(lab.addNetwork('x', { driver: { name: 'bridge' } }), /each node assigns the addresses/)
})
