/**
 * A worker fails, or is disconnected and returns. Each of its tasks is replaced once, and no traffic goes to a dead
 * address.
 */
// Runs alone: other clusters would delay the heartbeats on which a failover depends.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { ROOT, TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { ECHO_COMMAND, ECHO_PORT, Flows, NODE_MOUNTS } from '../kit/flows.ts'
import { addressOn, nodeIdOf, runningTasksOf, settledTasks, type ListedTask } from '../kit/service-tasks.ts'
import { withoutTraffic } from '../kit/rules-text.ts'

const IMAGE = 'hostfail:1'
const REPLICAS = 3
/** Load balancers take turns, so each task gets several of these flows. */
const FLOWS = 37
const PUBLISHED = 7007

let cluster: TestCluster
let manager: TestHost
/** Hosts by node id. */
let hostOf: ReadonlyMap<string, TestHost>

before(async () => {
  cluster = await TestCluster.start({ name: 'e2host', prefix: '198.18.62', hosts: ['m1', 'w1', 'w2', 'w3'] })
  manager = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
  hostOf = new Map(await Promise.all(cluster.hosts.map(async (host) => [await nodeIdOf(host), host] as const)))
  await manager.docker('network', 'create', '--driver', 'overlay', '--attachable', 'back')
  await manager.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'client',
    '--mode',
    'global',
    '--network',
    'back',
    IMAGE,
    'sleep',
    '100000',
  )
  const echo = [
    '--name',
    'echo',
    '--replicas',
    String(REPLICAS),
    '--constraint',
    'node.role==worker',
    '--network',
    'back',
    '--hostname',
    '{{.Task.ID}}',
    '--stop-grace-period',
    '1s',
    // Without a health check, a new task gets connections before its server listens, and refuses them. A few
    // successful requests do not exclude that, because they may all have gone to the other tasks.
    `--health-cmd=netstat -lun | grep -q ':${ECHO_PORT} '`,
    '--health-interval=1s',
    '--health-retries=100',
  ]
  await manager.docker(
    'service',
    'create',
    '--detach',
    ...echo,
    '--publish',
    `${PUBLISHED}:${ECHO_PORT}`,
    '--publish',
    `${PUBLISHED}:${ECHO_PORT}/udp`,
    ...NODE_MOUNTS,
    IMAGE,
    ...ECHO_COMMAND,
  )
  await settledTasks(manager, 'echo', REPLICAS)
  await settledTasks(manager, 'client', cluster.hosts.length)
})
after(async () => cluster[Symbol.asyncDispose]())

test('a worker that is cut off: its tasks run elsewhere, and when it is back it stops those that were replaced', async (t) => {
  const victim = hostOfTask((await settledTasks(manager, 'echo', REPLICAS))[0])
  const lost = (await runningTasksOf(manager, 'echo')).filter((task) => hostOfTask(task) === victim)
  const cutAtMs = performance.now()
  await victim.host.setLink(false)

  await eventually('tasks elsewhere', async () => {
    const running = await runningTasksOf(manager, 'echo')
    return running.filter((task) => hostOfTask(task) !== victim).length === REPLICAS
  })
  t.diagnostic(`replaced ${Math.round(performance.now() - cutAtMs)} ms after the cut`)
  await assertNoWayTo(
    lost,
    cluster.hosts.filter((host) => host !== victim),
  )
  for (const task of lost)
    assert.equal(await stateOnHost(victim, task), 'running', 'a node that is cut off keeps its tasks')

  await victim.host.setLink(true)
  for (const task of lost)
    await eventually(
      `task ${task.ID} to be stopped on ${victim.name}`,
      async () => (await stateOnHost(victim, task)) !== 'running',
    )
  await settledTasks(manager, 'echo', REPLICAS)
  await settledTasks(manager, 'client', cluster.hosts.length)
  await eventually('every node to run exactly its tasks', () => exactContainers(cluster.hosts))
  await assertNoWayTo(lost, cluster.hosts)
})

test('scaling down moves UDP flows before the task stops, and closes its connections when it stops', async () => {
  const before = await settledTasks(manager, 'echo', REPLICAS)
  using inside = new Flows(await clientNamespace(manager), await virtualAddress(), ECHO_PORT, FLOWS)
  using outside = new Flows(cluster.network.outsideNetns, manager.address, PUBLISHED, FLOWS)
  const all = [inside, outside]
  await everyTaskHasSome(all)
  const earlier = all.map((flows) => flows.servers('tcp'))
  await manager.docker('service', 'scale', '--detach', `echo=${REPLICAS - 1}`)
  const staying = new Set((await settledTasks(manager, 'echo', REPLICAS - 1)).map(({ ID }) => ID))
  const goneIds = new Set(before.map(({ ID }) => ID).filter((id) => !staying.has(id)))
  await nobodyAt(all, goneIds)
  for (const [index, flows] of all.entries()) {
    const doomed = [...(earlier[index] ?? [])]
      .filter(([, server]) => goneIds.has(server))
      .map(([flow]) => flow)
      .sort((a, b) => a - b)
    assert.deepEqual(
      flows.ends.map(({ flow }) => flow).sort((a, b) => a - b),
      doomed,
    )
    assert.equal(flows.servers('udp').size, FLOWS)
  }
  await manager.docker('service', 'scale', '--detach', `echo=${REPLICAS}`)
  await settledTasks(manager, 'echo', REPLICAS)
})

test('a worker dies: its tasks run elsewhere, flows to it end immediately, no traffic goes to a dead address', async (t) => {
  const before = await settledTasks(manager, 'echo', REPLICAS)
  const victim = hostOfTask(before[0])
  const survivors = cluster.hosts.filter((host) => host !== victim)
  const lost = before.filter((task) => hostOfTask(task) === victim)
  const lostIds = new Set(lost.map(({ ID }) => ID))
  const entry = survivors[survivors.length - 1] ?? manager
  // Wait until all load balancers have the newest task.
  await assertNoWayTo([], cluster.hosts)
  using inside = new Flows(await clientNamespace(manager), await virtualAddress(), ECHO_PORT, FLOWS)
  using outside = new Flows(cluster.network.outsideNetns, entry.address, PUBLISHED, FLOWS)
  using waiting = new Flows(cluster.network.outsideNetns, manager.address, PUBLISHED, FLOWS, 'quiet')
  const all = [inside, outside, waiting]
  await everyTaskHasSome(all)
  const doomed = all.map((flows) => flows.at('tcp', lostIds))
  const killedAtMs = Date.now()

  // Cut the link first, as in a power failure. Otherwise the kernel would close the connections of killed processes.
  await victim.host.setLink(false)
  await victim.host.kill()

  await nobodyAt(all, lostIds)
  t.diagnostic(`no flow left at the dead task ${Date.now() - killedAtMs} ms after the death`)
  for (const [index, flows] of all.entries()) {
    assert.deepEqual(
      flows.ends.map(({ flow }) => flow).sort((a, b) => a - b),
      doomed[index],
      'connections to living tasks go on, those to dead ones end',
    )
    // An idle socket is destroyed, and a sending one gets a reset.
    for (const { ended } of flows.ends) assert.ok(ended === 'ECONNABORTED' || ended === 'ECONNRESET', ended)
    t.diagnostic(`connections reset ${Math.max(...flows.ends.map(({ atMs }) => atMs)) - killedAtMs} ms after the death`)
  }
  await eventually('tasks elsewhere', async () => {
    const running = await runningTasksOf(manager, 'echo')
    return running.filter((task) => !lostIds.has(task.ID)).length === REPLICAS
  })
  t.diagnostic(`replaced ${Date.now() - killedAtMs} ms after the death (seen through the CLI's own calls)`)
  await assertNoWayTo(lost, survivors)
  await settledTasks(manager, 'echo', REPLICAS)
  await eventually('every node to run exactly its tasks', () => exactContainers(survivors))
  for (const flows of all) assert.equal(flows.servers('udp').size, FLOWS)
})

async function everyTaskHasSome(all: readonly Flows[]): Promise<void> {
  for (const [index, flows] of all.entries()) {
    for (const transport of ['tcp', 'udp'] as const) {
      await eventually(
        `every flow of client ${index} to get a response over ${transport}, and every task to have some`,
        () => {
          const servers = flows.servers(transport)
          const tasks = new Set(servers.values())
          if (servers.size < FLOWS || tasks.size < REPLICAS)
            throw new Error(`${servers.size} flows, tasks ${[...tasks].join(' ')}, ended ${JSON.stringify(flows.ends)}`)
          return Promise.resolve(true)
        },
      )
    }
  }
}

/** Waits until the connections to these tasks have ended, and UDP flows have moved to other tasks. */
async function nobodyAt(all: readonly Flows[], taskIds: ReadonlySet<string>): Promise<void> {
  for (const flows of all) {
    await eventually('connections to the task to end, and datagrams to find another', () => {
      const still = { tcp: flows.at('tcp', taskIds), udp: flows.at('udp', taskIds) }
      if (still.tcp.length + still.udp.length > 0) throw new Error(JSON.stringify(still))
      return Promise.resolve(true)
    })
  }
}

function hostOfTask(task: ListedTask | undefined): TestHost {
  const host = hostOf.get(task?.NodeID ?? '')
  if (host === undefined) throw new Error(`no host of task ${task?.ID ?? ''}`)
  return host
}

async function clientContainer(host: TestHost): Promise<string> {
  const id = await host.docker('ps', '--quiet', '--no-trunc', '--filter', 'label=com.docker.swarm.service.name=client')
  if (id === '' || id.includes('\n')) throw new Error(`client on ${host.name}: '${id}'`)
  return id
}

const clientNamespace = async (host: TestHost): Promise<string> => `/proc/${await clientPid(host)}/ns/net`

const clientPid = async (host: TestHost): Promise<number> =>
  Number(await host.docker('inspect', '--format', '{{.State.Pid}}', await clientContainer(host)))

/** Returns the service's virtual IP, as a client resolves it. */
async function virtualAddress(): Promise<string> {
  const [address] = await lookUp(manager, 'echo')
  if (address === undefined) throw new Error('echo has no address')
  return address
}

async function lookUp(host: TestHost, name: string): Promise<readonly string[]> {
  const response = await host.docker('exec', await clientContainer(host), 'nslookup', name)
  return [...response.matchAll(/^Address: ([0-9.]+)$/gm)].map(([, address]) => address ?? '').sort()
}

/** Asserts that no DNS name, load balancer or published port of these hosts leads to the tasks. */
async function assertNoWayTo(lost: readonly ListedTask[], hosts: readonly TestHost[]): Promise<void> {
  const dead = ['back', 'ingress'].flatMap((network) => lost.map((task) => addressOn(task, network)))
  const lostIds = new Set(lost.map(({ ID }) => ID))
  for (const host of hosts) {
    await eventually(`${host.name} to know no way to ${dead.join(', ')}`, async () => {
      const names = await lookUp(host, 'tasks.echo')
      const balancers = [
        withoutTraffic(await host.host.run(['nft', 'list', 'ruleset'])),
        withoutTraffic(
          await host.host.run(['nsenter', `--net=/proc/${await clientPid(host)}/ns/net`, 'nft', 'list', 'ruleset']),
        ),
      ]
      const targets = balancers.flatMap((rules) => rules.split('\n').filter((line) => line.includes('dnat')))
      const ways = [...names, ...targets].filter((each) =>
        dead.some((address) => new RegExp(`\\b${address.replaceAll('.', '\\.')}\\b`).test(each)),
      )
      if (ways.length > 0) throw new Error(ways.join('\n'))
      return names.length === REPLICAS
    })
    const ask = [
      process.execPath,
      join(ROOT, 'test/integration/overlay/echo-client.ts'),
      'tcp',
      host.address,
      String(PUBLISHED),
      String(4 * REPLICAS),
    ]
    await eventually(`responses through ${host.name}`, async () => {
      const responses = (await cluster.network.runOutside(ask)).trim().split('\n')
      for (const response of responses)
        assert.ok(!response.startsWith('ERROR') && !lostIds.has(response.split(' ')[0] ?? ''), response)
      return true
    })
  }
}

async function stateOnHost(host: TestHost, task: ListedTask): Promise<string> {
  const result = await host.tryDocker(
    'inspect',
    '--format',
    '{{.State.Status}}',
    task.Status.ContainerStatus?.ContainerID ?? '',
  )
  return result.status === 0 ? result.stdout.trim() : 'removed'
}

/** Checks that the hosts run exactly one container for each running task. */
async function exactContainers(hosts: readonly TestHost[]): Promise<true> {
  const tasks = [...(await runningTasksOf(manager, 'echo')), ...(await runningTasksOf(manager, 'client'))].filter(
    (task) => hosts.includes(hostOfTask(task)),
  )
  const expected = tasks
    .map((task) => `${hostOfTask(task).name} ${task.Status.ContainerStatus?.ContainerID ?? ''}`)
    .sort()
  const found = (
    await Promise.all(
      hosts.map(async (host) =>
        (await host.docker('ps', '--quiet', '--no-trunc'))
          .split('\n')
          .filter(Boolean)
          .map((id) => `${host.name} ${id}`),
      ),
    )
  )
    .flat()
    .sort()
  assert.deepEqual(found, expected)
  return true
}
