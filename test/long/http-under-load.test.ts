/** No HTTPS request fails while tasks, nodes, managers and routes change. */
// Runs alone: it sends a fixed number of requests a second.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { importServers, NODE_MOUNTS, SERVER_HEALTH } from '../kit/graceful-server.ts'
import { settledTasks } from '../kit/service-tasks.ts'
import { REQUESTS_PER_SECOND, startLoad } from '../kit/steady-load.ts'

const REPLICAS = 3
const UPDATES = 5
const ROUTE_CHANGES = 100

async function rollOut(manager: TestHost, version: number): Promise<void> {
  await manager.docker('service', 'update', '--detach', '--image', `graceful:${version}`, 'web')
  const state = () => manager.docker('service', 'inspect', '--format', '{{.UpdateStatus.State}}', 'web')
  await eventually(`version ${version}`, async () => (await state()) === 'completed')
}

/** Adds a route. Every fifth change also gives the route under load another middleware, which needs a new process. */
async function changeRoutes(cluster: TestCluster, manager: TestHost, change: number): Promise<void> {
  const middleware = [`middlewares.m.headers.customrequestheaders.x=${change}`, 'routers.web.middlewares=m']
  const labels = [`routers.r${change}.rule=Host(\`r${change}.test\`)`, ...(change % 5 === 0 ? middleware : [])]
  await manager.docker(
    'service',
    'update',
    '--detach',
    ...labels.map((label) => `--label-add=traefik.http.${label}`),
    'web',
  )
  const fetchRoute = () => cluster.curl(`http://${manager.address}/`, '--header', `Host: r${change}.test`)
  await eventually(`route ${change}`, async () => (await fetchRoute()).startsWith('v'))
}

test('five rolling updates, a drain, a leader failure and 100 route changes lose no request', async (t) => {
  await using cluster = await TestCluster.start({ name: 'httpload', hosts: ['m1', 'm2', 'm3'] })
  const leader = cluster.host('m1')
  const manager = cluster.host('m2')
  await cluster.formSwarm(['m1', 'm2', 'm3'])
  await importServers(cluster.hosts, 'graceful', UPDATES + 1)
  assert.equal((await manager.api('POST', '/http/enable', {})).status, 200)
  const rule = cluster.hosts.map(({ address }) => `Host(\`${address}\`)`).join(' || ')
  await manager.docker(
    ...['service', 'create', '--name', 'web', '--replicas', String(REPLICAS), '--update-monitor', '500ms'],
    ...['--label', `traefik.http.routers.web.rule=${rule}`, '--label', 'traefik.port=80'],
    ...[...SERVER_HEALTH, ...NODE_MOUNTS, 'graceful:1'],
  )
  const urls = cluster.hosts.map(({ address }) => `https://${address}/`)
  for (const url of urls) await eventually(url, async () => (await cluster.curl(url, '--insecure')) === 'v1')

  using load = startLoad(cluster, urls, REQUESTS_PER_SECOND, 2 * REQUESTS_PER_SECOND)
  for (let version = 2; version <= UPDATES + 1; version += 1) await rollOut(manager, version)

  await manager.docker('node', 'update', '--availability', 'drain', 'm1')
  await eventually('the drain', async () => (await leader.docker('ps', '--quiet')) === '')
  await settledTasks(manager, 'web', REPLICAS)

  // Both processes of the leader die. Its proxy is still under load.
  const isLeader = () => manager.docker('node', 'inspect', '--format', '{{.ManagerStatus.Leader}}', 'm1')
  assert.equal(await isLeader(), 'true')
  const managerPid = Number(/pid=(\d+)/.exec(await leader.host.run(['ss', '-Htlnp', 'sport = :2377']))![1])
  await leader.killDaemon('SIGKILL')
  process.kill(managerPid, 'SIGKILL')
  await eventually('another leader', async () => (await isLeader()) === 'false')
  await leader.startDaemon()

  for (let change = 1; change <= ROUTE_CHANGES; change += 1) await changeRoutes(cluster, manager, change)

  const { responses, seconds, slowestMs, skipped, failures, bodies, losses } = await load.stop()
  t.diagnostic(
    `${responses} requests got a response (${Math.round(responses / seconds)}/s); the slowest took ${slowestMs} ms`,
  )
  assert.deepEqual(failures, {}, JSON.stringify(losses))
  assert.equal(skipped, 0, 'requests were not sent, because too many were pending')
  assert.equal(Object.keys(bodies).length, UPDATES + 1)
})
