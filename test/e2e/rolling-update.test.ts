/** Five updates in a row under steady load through the mesh of every node: no request is lost. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { NODE_MOUNTS, SERVER_HEALTH, importServers } from '../kit/graceful-server.ts'
import { REQUESTS_PER_SECOND, startLoad } from '../kit/steady-load.ts'
import { settledTasks } from '../kit/service-tasks.ts'

const UPDATES = 5
const REPLICAS = 4
/**
 * Tasks to update at a time. With stop-first, half of them keep serving. With start-first, 0 updates all at the same
 * time.
 */
const PARALLELISM = { 'stop-first': 2, 'start-first': 0 }
const PORT = 8080

let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2roll', prefix: '198.18.84', hosts: ['m1', 'w1', 'w2'] })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await importServers(cluster.hosts, 'graceful', UPDATES + 1)
  await m1.docker(
    ...['service', 'create', '--detach', '--name', 'web', '--replicas', String(REPLICAS), '--publish', `${PORT}:80`],
    ...['--update-monitor', '500ms', '--stop-grace-period', '40s', ...SERVER_HEALTH, ...NODE_MOUNTS, 'graceful:1'],
  )
  await settledTasks(m1, 'web', REPLICAS)
  for (const host of cluster.hosts)
    await eventually(
      `the mesh on ${host.name}`,
      async () => (await cluster.curl(`http://${host.address}:${PORT}/`)) === 'v1',
    )
})
after(async () => cluster[Symbol.asyncDispose]())

async function updateStatus(): Promise<{ readonly state: string; readonly startedAt: string }> {
  const [state = '', startedAt = ''] = (
    await m1.docker('service', 'inspect', '--format', '{{.UpdateStatus.State}} {{.UpdateStatus.StartedAt}}', 'web')
  ).split(' ', 2)
  return { state, startedAt }
}

for (const [order, parallelism] of Object.entries(PARALLELISM)) {
  test(`no request is lost in ${UPDATES} updates in a row, ${order}`, async () => {
    await m1.docker(
      'service',
      'update',
      '--detach',
      '--update-order',
      order,
      '--update-parallelism',
      String(parallelism),
      'web',
    )
    using load = startLoad(
      cluster,
      cluster.hosts.map((host) => `http://${host.address}:${PORT}/`),
    )
    for (let version = UPDATES + 1; version > 1; version -= 1) {
      await m1.docker('service', 'update', '--detach', '--image', `graceful:${version}`, 'web')
      await eventually(
        `the update to version ${version}`,
        async () => (await updateStatus()).state === 'completed',
        60_000,
      )
      await settledTasks(m1, 'web', REPLICAS)
    }
    const { responses, skipped, failures, bodies, losses } = await load.stop()
    assert.deepEqual(failures, {}, `${responses} got a response, ${skipped} never asked; ${JSON.stringify(losses)}`)
    // The load never paused, and every version has served requests.
    assert.deepEqual(
      Object.keys(bodies)
        .filter((body) => body !== 'v1')
        .sort(),
      Array.from({ length: UPDATES }, (_, index) => `v${index + 2}`),
    )
    assert.ok(responses > REQUESTS_PER_SECOND, `${responses} requests`)
  })
}
