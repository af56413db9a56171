/**
 * Labels change, nodes are drained, and a zone fails and returns. Zone a has m1 and m2, and zone b has m3. The tests
 * depend on their order: some use the three minutes for which the returned zone must be stable.
 */
// Runs alone: a node that is starved of CPU time changes its load balancers too late.
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { shell } from '../kit/backup-cluster.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { prepareShutdowns, protectedVolume, replicated, shutDown, volumeWhere } from '../kit/replicated.ts'
import { nodeIdOf, runningTasksOf, settledTasks } from '../kit/service-tasks.ts'
import { importSlowServer } from '../kit/slow-server.ts'
import { startLoad } from '../kit/steady-load.ts'

const IMAGE = 'slow:1'
const ZONES: Readonly<Record<string, string>> = { m1: 'a', m2: 'a', m3: 'b' }
const BY_ZONE = '--placement-pref=spread=node.labels.zone'
const REQUESTS_PER_SECOND = 20
const TIMEOUT_MS = 60_000
const SPREAD_TIMEOUT_MS = 5 * 60_000

let cluster: TestCluster
let m1: TestHost
const hostnames = new Map<string, string>()

/** Retries, because the update is refused if the node's status changes at the same moment. */
const updateNode = (name: string, flag: string): Promise<string> =>
  eventually(`${name}: ${flag}`, () => m1.docker('node', 'update', flag, name))

const createService = (name: string, ...flags: readonly string[]): Promise<string> =>
  m1.docker('service', 'create', '--detach', '--no-resolve-image', `--name=${name}`, ...flags, IMAGE)

/** Waits for an exact number of running tasks, and returns their hostnames. */
async function listHomes(service: string, count: number): Promise<readonly string[]> {
  const tasks = await settledTasks(m1, service, count, TIMEOUT_MS)
  return tasks.map(({ NodeID }) => hostnames.get(NodeID)!).sort()
}

async function untilRunningOn(service: string, homes: readonly string[], timeoutMs = TIMEOUT_MS): Promise<void> {
  const check = async (): Promise<boolean> => {
    assert.deepEqual(await listHomes(service, homes.length), homes)
    return true
  }
  await eventually(`${service} on ${homes.join()}`, check, timeoutMs)
}

/** Runs a command in each task of the service. */
async function runInTasks(service: string, command: string): Promise<readonly string[]> {
  const outputs = (await runningTasksOf(m1, service)).map(({ NodeID, Status }) => {
    const host = cluster.host(hostnames.get(NodeID)!)
    return host.docker('exec', Status.ContainerStatus!.ContainerID, 'busybox', 'sh', '-c', command)
  })
  return Promise.all(outputs)
}

function release(version: string): Promise<string> {
  const deploy = { replicas: 3, placement: { max_replicas_per_node: 1 } }
  const api = { image: IMAGE, restart: 'always', environment: { VERSION: version }, deploy }
  const file = join(m1.host.stateDir, 'compose.yaml')
  writeFileSync(file, JSON.stringify({ services: { api } }))
  return shell(m1, `essaim stack deploy --compose-file ${file} shop 2>&1`)
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2move', hosts: Object.keys(ZONES) })
  m1 = cluster.host('m1')
  prepareShutdowns(cluster.hosts)
  await Promise.all(cluster.hosts.map((host) => host.killDaemon('SIGTERM')))
  await Promise.all(cluster.hosts.map((host) => host.startDaemon()))
  await cluster.formSwarm(Object.keys(ZONES))
  await importSlowServer(cluster.hosts, IMAGE)
  for (const host of cluster.hosts) hostnames.set(await nodeIdOf(host), host.name)
  for (const [name, zone] of Object.entries(ZONES)) await updateNode(name, `--label-add=zone=${zone}`)
  // It avoids m2, because a drain of that node would restore its spread. A successor proves itself by its socket.
  await createService('zoned', '--replicas=2', '--update-order=start-first', BY_ZONE, '--constraint=node.hostname!=m2')
  await untilRunningOn('zoned', ['m1', 'm3'])
})
after(() => cluster[Symbol.asyncDispose]())

test('with one replica for each node, a fix reaches the live ones while a node is dead', async () => {
  await release('broken')
  await cluster.host('m3').host.kill()
  try {
    await untilRunningOn('zoned', ['m1', 'm1'])
    assert.match(await release('fixed'), /no node can take 1 of the 3 replicas of shop_api/)
    assert.deepEqual(await runInTasks('shop_api', 'echo $VERSION'), ['fixed', 'fixed'])
  } finally {
    await cluster.startAgain(cluster.host('m3'))
  }
  await untilRunningOn('shop_api', ['m1', 'm2', 'm3'])
  assert.deepEqual(await runInTasks('shop_api', 'echo $VERSION'), ['fixed', 'fixed', 'fixed'])
})

test('3 + 3 replicas in two zones scale down to 2 + 2', async () => {
  const listZones = async (count: number) => (await listHomes('scaled', count)).map((name) => ZONES[name]).join('')
  await createService('scaled', '--replicas=6', BY_ZONE)
  assert.equal(await listZones(6), 'aaabbb')
  await m1.docker('service', 'scale', '--detach', 'scaled=4')
  assert.equal(await listZones(4), 'aabb')
  await m1.docker('service', 'rm', 'scaled')
})

test('no request is lost when the node of all replicas loses a label that they need', async (t) => {
  const constraint = '--constraint=node.labels.web==yes'
  await updateNode('m2', '--label-add=web=yes')
  await createService('pair', constraint, '--publish=8080:80', '--replicas=2')
  await createService('single', constraint, '--publish=8081:80', '--update-order=start-first')
  await untilRunningOn('pair', ['m2', 'm2'])
  await untilRunningOn('single', ['m2'])
  for (const service of ['pair', 'single'])
    await eventually(`${service} to listen`, () => runInTasks(service, 'busybox wget -qO- 127.0.0.1'))
  const urls = cluster.hosts.flatMap(({ address }) => [`http://${address}:8080/`, `http://${address}:8081/`])
  for (const url of urls) await eventually(url, async () => (await cluster.curl(url)) === 'ok')

  using load = startLoad(cluster, urls, REQUESTS_PER_SECOND)
  await updateNode('m3', '--label-add=web=yes')
  await updateNode('m2', '--label-rm=web')
  await untilRunningOn('pair', ['m3', 'm3'])
  await untilRunningOn('single', ['m3'])
  const { responses, losses, skipped } = await load.stop()
  t.diagnostic(`${responses} responses`)
  assert.deepEqual(losses, [])
  assert.ok(responses > REQUESTS_PER_SECOND && skipped === 0)
  await m1.docker('service', 'rm', 'pair', 'single')
})

test('three drains do not use up two restart attempts', async () => {
  await createService('limited', '--restart-max-attempts=2', '--constraint=node.hostname!=m1')
  for (let drains = 0; drains < 3; drains += 1) {
    const [home = ''] = await listHomes('limited', 1)
    await updateNode(home, '--availability=drain')
    await untilRunningOn('limited', [home === 'm2' ? 'm3' : 'm2'])
    await updateNode(home, '--availability=active')
  }
})

test('the zone that has returned gets its replica back', () => untilRunningOn('zoned', ['m1', 'm3'], SPREAD_TIMEOUT_MS))

test('after a shutdown of all nodes, a replicated volume waits for its owner', async () => {
  const mount = `--mount=source=data,target=/data,${replicated('wait=12s')}`
  await createService('store', mount, '--constraint=node.hostname!=m1')
  const [home = ''] = await listHomes('store', 1)
  const owner = cluster.host(home)
  await protectedVolume(m1, 'data', TIMEOUT_MS)
  await runInTasks('store', 'echo last >/data/order')
  await Promise.all(cluster.hosts.map(shutDown))
  await Promise.all(cluster.hosts.filter((host) => host !== owner).map((host) => cluster.startAgain(host)))
  await volumeWhere(m1, 'data', (volume) => JSON.stringify(volume).includes('its nodes may still boot'), TIMEOUT_MS)
  await cluster.startAgain(owner)
  const hasLastWrite = async () => (await runInTasks('store', 'busybox cat /data/order')).includes('last')
  await eventually('the last write', hasLastWrite, TIMEOUT_MS)
  assert.deepEqual(await listHomes('store', 1), [home])
})
