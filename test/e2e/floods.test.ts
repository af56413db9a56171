/** Strangers cost a node little, and keep nobody out. `npm run fuzz` measures all floods, and this file the worst. */
// Needs: haproxy
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { WEBHOOK_PATH } from '../../src/shared/api-types/swarm.ts'
import { DASHBOARD_DOMAIN, floodsOf, type PortName } from '../fuzz/ports.ts'
import { IMAGE, METRICS_PORT, startTarget, type FuzzTarget } from '../fuzz/target.ts'
import { eventually, type TestHost } from '../kit/cluster.ts'
import { logLines, managerLogFile } from '../kit/manager-state.ts'
import { settledTasks } from '../kit/service-tasks.ts'
import { TestUsers } from '../kit/users.ts'

const WORST: readonly (readonly [PortName, string])[] = [
  ['control-stranger', 'empty compressed messages'],
  ['control-worker', 'empty compressed messages'],
  ['users-stranger', 'pipelined requests'],
  ['metrics', 'pipelined requests'],
  ['dns-tcp', 'empty queries'],
]

let target: FuzzTarget
let manager: TestHost
let worker: TestHost

before(async () => {
  target = await startTarget('e2flood')
  manager = target.cluster.host('m1')
  worker = target.cluster.host('w1')
})
after(() => target[Symbol.asyncDispose]())

const hasRefused = (lines: ReturnType<typeof logLines>, port: string): boolean =>
  lines.some((line) => JSON.stringify(line).match(`(?=.*connection to the ${port} refused).*too many connections`))

for (const [port, name] of WORST) {
  test(`a flood of ${name} costs little CPU time and memory (${port})`, async (t) => {
    const flood = floodsOf(port).find((each) => each.name === name)
    assert.ok(flood)
    t.diagnostic(await target.session.flood(port, flood))
  })
}

test('users, Prometheus, webhooks and the dashboard are served while strangers keep connections open', async () => {
  const { cluster, session } = target
  using users = new TestUsers(cluster, manager)
  await users.add('ana', '--role viewer')
  using floods = new DisposableStack()
  for (const port of ['metrics', 'users-stranger'] as const) floods.use(session.keepFlooding(port, 'idle connections'))
  for (const port of ['webhooks', 'dashboard'] as const) floods.use(session.keepFlooding(port, 'unfinished requests'))
  for (const port of ['metrics port', 'port for users'])
    await eventually(`the ${port} to be full`, async () => hasRefused(logLines(manager), port))

  await eventually('a user to be served', () => users.run('ana', 'docker service ls'))
  const scrape = ['curl', '--silent', '--fail', `http://127.0.0.1:${METRICS_PORT}/metrics`]
  await eventually('a scrape', () => manager.host.run(scrape))
  const webhook = (): Promise<string> => cluster.curl(`http://${manager.address}${WEBHOOK_PATH}unknown`)
  assert.equal(await eventually('a webhook to be served', webhook), 'no such webhook')
  const visit = ['curl', '--silent', '--fail', '--insecure', '--connect-to', `::${manager.address}:`]
  await eventually('the dashboard', () => worker.host.run([...visit, `https://${DASHBOARD_DOMAIN}`]))
})

test("nodes reconnect and join while strangers flood the cluster's ports", async () => {
  const { cluster, session } = target
  using floods = new DisposableStack()
  floods.use(session.keepFlooding('control-stranger'))
  for (const port of ['control-stranger', 'raft-stranger', 'blobs-stranger'] as const)
    floods.use(session.keepFlooding(port, 'idle connections'))
  for (const port of ['control port', 'raft port', 'node port']) {
    await eventually(`the ${port} to be full`, async () =>
      hasRefused([...logLines(manager, managerLogFile(manager)), ...logLines(manager)], port),
    )
  }

  await worker.killDaemon('SIGKILL')
  await worker.startDaemon()
  const onWorker = ['--detach', '--no-resolve-image', '--constraint=node.role==worker']
  await manager.docker('service', 'create', ...onWorker, '--name=later', IMAGE)
  await settledTasks(manager, 'later', 1)

  await worker.docker('swarm', 'leave')
  await cluster.join(worker, manager, await manager.docker('swarm', 'join-token', '-q', 'manager'))
  await eventually('two managers', async () => {
    const states = await worker.docker('node', 'ls', '--filter=role=manager', '--format', '{{.ManagerStatus}}')
    return states.split('\n').sort().join() === 'Leader,Reachable'
  })
  // The new manager reaches this container through the first one's node port.
  const [container = ''] = (await manager.docker('ps', '--quiet')).split('\n')
  assert.equal(await eventually('an exec', () => worker.docker('exec', container, 'echo', 'served')), 'served')
})
