/**
 * Planned work loses no request. Five nodes serve load through the mesh, a virtual IP and a route, while they are
 * drained and shut down. The services have two replicas, default settings and no health check.
 */
// Runs alone: a node that is starved of CPU time changes its load balancers too late.
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test, type TestContext } from 'node:test'
import { shell } from '../kit/backup-cluster.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { nodeIdOf, runningTasksOf, tasksOf } from '../kit/service-tasks.ts'
import { importSlowServer, RELAY } from '../kit/slow-server.ts'
import { startLoad } from '../kit/steady-load.ts'

const IMAGE = 'slow:1'
const MANAGERS = ['m1', 'm2', 'm3']
const WORKERS = ['w1', 'w2']
/** `web` is a service of Swarm, and stops first. Of the stack's services, `site` starts first. */
const SERVICES = ['web', 'shop_site', 'shop_api']
const REQUESTS_PER_SECOND = 10
const TIMEOUT_MS = 120_000
const PORTS = { mesh: 8080, route: 80, 'virtual IP': 9000 }

let cluster: TestCluster
const nodeIds = new Map<TestHost, string>()

function writeStack(file: string): void {
  const server = { image: IMAGE, restart: 'always' }
  const labels = {
    'traefik.http.routers.site.rule': 'PathPrefix(`/`)',
    'traefik.http.services.site.loadbalancer.server.port': '80',
  }
  const services = {
    site: { ...server, deploy: { replicas: 2, labels } },
    api: { ...server, deploy: { replicas: 2 }, networks: ['back'] },
  }
  writeFileSync(file, JSON.stringify({ services, networks: { back: { external: true } } }))
}

/** Starts a standalone container on each host, which passes its connections on to the virtual IP of `shop_api`. */
async function startRelays(manager: TestHost): Promise<void> {
  const format = '--format={{(index .Endpoint.VirtualIPs 0).Addr}}'
  const [address = ''] = (await manager.docker('service', 'inspect', format, 'shop_api')).split('/')
  const flags = ['--detach', '--restart=always', '--network=back', `--publish=${PORTS['virtual IP']}:80`]
  await Promise.all(
    cluster.hosts.map((host) => host.docker('run', ...flags, `--env=TARGET=${address}`, IMAGE, ...RELAY)),
  )
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2plan', hosts: [...MANAGERS, ...WORKERS] })
  await cluster.formSwarm(MANAGERS)
  await importSlowServer(cluster.hosts, IMAGE)
  for (const host of cluster.hosts) nodeIds.set(host, await nodeIdOf(host))
  const m1 = cluster.host('m1')
  await m1.docker('network', 'create', '--driver=overlay', '--attachable', 'back')
  const flags = ['--detach', '--name=web', '--replicas=2', `--publish=${PORTS.mesh}:80`]
  await m1.docker('service', 'create', ...flags, IMAGE)
  const file = join(m1.host.stateDir, 'compose.yaml')
  writeStack(file)
  await shell(m1, `essaim http enable; essaim stack deploy --compose-file ${file} shop`)
  await startRelays(m1)
})
after(() => cluster[Symbol.asyncDispose]())

async function findLeader(manager = cluster.host('m1')): Promise<TestHost> {
  return eventually('a leader', async () => {
    const lines = await manager.docker('node', 'ls', '--format', '{{.Hostname}} {{.ManagerStatus}}')
    return cluster.host(/(\w+) Leader/.exec(lines)![1]!)
  })
}

const findOtherManager = ({ name }: TestHost): TestHost => cluster.host(MANAGERS.find((each) => each !== name)!)

async function setAvailability(manager: TestHost, availability: string, hosts: readonly TestHost[]): Promise<void> {
  // The update is refused if the node's status changes at the same moment.
  for (const { name } of hosts)
    await eventually(`${name}: ${availability}`, () =>
      manager.docker('node', 'update', '--availability', availability, name),
    )
}

/** Waits until each service runs exactly two tasks, and none of them on these hosts. */
async function untilMovedFrom(manager: TestHost, hosts: readonly TestHost[], listTasks = tasksOf): Promise<void> {
  const hasMoved = async (service: string): Promise<boolean> => {
    const running = (await listTasks(manager, service)).filter(({ Status }) => Status.State === 'running')
    return running.length === 2 && !running.some(({ NodeID }) => hosts.some((host) => nodeIds.get(host) === NodeID))
  }
  for (const service of SERVICES) await eventually(`the tasks of ${service}`, () => hasMoved(service), TIMEOUT_MS)
}

/** Puts all replicas on these hosts, by draining the others. With two hosts, each has one replica of every service. */
async function gatherOn(manager: TestHost, hosts: readonly TestHost[]): Promise<void> {
  const others = cluster.hosts.filter((host) => !hosts.includes(host))
  await setAvailability(manager, 'pause', others)
  await setAvailability(manager, 'drain', others)
  await untilMovedFrom(manager, others)
  await setAvailability(manager, 'active', others)
  for (const service of SERVICES) {
    const homes = new Set((await runningTasksOf(manager, service)).map(({ NodeID }) => NodeID))
    assert.equal(homes.size, hosts.length, `the nodes of ${service}`)
  }
}

/** Asserts that every request that enters at these hosts during the work gets its response. */
async function underLoad(t: TestContext, entrances: readonly TestHost[], work: () => Promise<void>): Promise<void> {
  const listUrls = (port: number): readonly string[] => entrances.map(({ address }) => `http://${address}:${port}/`)
  for (const url of Object.values(PORTS).flatMap(listUrls))
    await eventually(url, async () => (await cluster.curl(url)) === 'ok', TIMEOUT_MS)
  using clients = new DisposableStack()
  const loads = Object.entries(PORTS).map(([path, port]) => {
    return { path, load: clients.use(startLoad(cluster, listUrls(port), REQUESTS_PER_SECOND)) }
  })
  await work()
  const results = await Promise.all(loads.map(async ({ path, load }) => ({ path, ...(await load.stop()) })))
  for (const { path, responses, slowestMs } of results)
    t.diagnostic(`${path}: ${responses} responses, the slowest after ${slowestMs} ms`)
  assert.deepEqual(
    results.flatMap(({ losses }) => losses),
    [],
  )
  assert.ok(results.every(({ responses, skipped }) => responses > REQUESTS_PER_SECOND && skipped === 0))
}

/** Stops essaimd as systemd does at a shutdown, and then cuts the power. */
async function shutDown(host: TestHost): Promise<void> {
  const programs = join(host.host.stateDir, 'programs')
  mkdirSync(programs, { recursive: true })
  writeFileSync(join(programs, 'systemctl'), '#!/bin/sh\necho stopping\n', { mode: 0o755 })
  // Each host has its own mounts and its own /run.
  await host.host.run(['sh', '-ec', `mkdir -p /run/systemd/system; mount --bind ${programs} /usr/local/sbin`])
  await host.killDaemon('SIGTERM')
  await host.host.kill()
}

test('all nodes are drained in turn', (t) =>
  underLoad(t, cluster.hosts, async () => {
    const m1 = cluster.host('m1')
    for (const host of cluster.hosts) {
      await setAvailability(m1, 'drain', [host])
      await untilMovedFrom(m1, [host])
      await setAvailability(m1, 'active', [host])
    }
  }))

test('the two nodes that have all replicas are drained together', (t) =>
  underLoad(t, cluster.hosts, async () => {
    const m1 = cluster.host('m1')
    const workers = WORKERS.map((name) => cluster.host(name))
    await gatherOn(m1, workers)
    await setAvailability(m1, 'drain', workers)
    await untilMovedFrom(m1, workers)
    await setAvailability(m1, 'active', workers)
  }))

test('the node that has all replicas is drained during an election', (t) =>
  underLoad(t, cluster.hosts, async () => {
    const w1 = cluster.host('w1')
    const leader = await findLeader()
    const manager = findOtherManager(leader)
    await gatherOn(manager, [w1])
    const { pid } = JSON.parse(await leader.host.run(['cat', '/run/essaimd/manager.pid'])) as { pid: number }
    await setAvailability(manager, 'drain', [w1])
    process.kill(pid, 'SIGKILL')
    await untilMovedFrom(manager, [w1])
    await setAvailability(manager, 'active', [w1])
  }))

for (const role of ['a worker', 'the leader'])
  test(`${role} shuts down and returns`, async (t) => {
    const host = role === 'the leader' ? await findLeader() : cluster.host('w1')
    const manager = findOtherManager(host)
    // A machine that is off responds to nobody, so the requests enter at the others.
    const others = cluster.hosts.filter((each) => each !== host)
    await underLoad(t, others, async () => {
      await gatherOn(manager, [host, cluster.host('w2')])
      await shutDown(host)
      await untilMovedFrom(manager, [host], runningTasksOf)
      assert.notEqual(await findLeader(manager), host)
      await cluster.startAgain(host)
      await untilMovedFrom(manager, [host])
    })
    assert.match(host.log(), /the tasks have left the load balancers/)
    assert.doesNotMatch(host.log(), /cannot transfer the leadership/)
  })

test('after a shutdown of all nodes, the containers of a stack start again with their files', async () => {
  const m1 = cluster.host('m1')
  const tasks = await runningTasksOf(m1, 'shop_api')
  const runInAll = (command: string): Promise<readonly string[]> =>
    Promise.all(
      tasks.map(({ NodeID, Status }) => {
        const host = cluster.hosts.find((each) => nodeIds.get(each) === NodeID)!
        return host.docker('exec', Status.ContainerStatus!.ContainerID, 'busybox', 'sh', '-c', command)
      }),
    )
  await runInAll('echo photo >/photo.jpg')
  assert.ok(tasks.some(({ NodeID }) => WORKERS.some((name) => nodeIds.get(cluster.host(name)) === NodeID)))
  await Promise.all(cluster.hosts.map(shutDown))
  await Promise.all(MANAGERS.map((name) => cluster.startAgain(cluster.host(name))))
  const readStates = () => m1.docker('node', 'inspect', '--format', '{{.Status.State}}', ...WORKERS)
  await eventually('the workers to count as down', async () => (await readStates()) === 'down\ndown', TIMEOUT_MS)
  await Promise.all(WORKERS.map((name) => cluster.startAgain(cluster.host(name))))
  assert.deepEqual(await eventually('the containers', () => runInAll('busybox cat /photo.jpg'), TIMEOUT_MS), [
    'photo',
    'photo',
  ])
})
