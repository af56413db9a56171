/** Scale to zero with many services, and across the loss of the leader. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { createIdleServices, untilIdle, visit } from '../kit/idle-services.ts'

const HOSTS = ['m1', 'm2', 'm3']

test('200 idle services have no process, and 50 that get a request at the same time all respond', async (t) => {
  await using cluster = await TestCluster.start({ name: 'lidle', prefix: '198.18.142', hosts: HOSTS })
  await cluster.formSwarm(HOSTS)
  await createIdleServices(cluster, 200)
  // The test has its own process namespace.
  const processes = async (): Promise<string> => (await runCommand('pgrep', ['-l', '-x', 'httpd|conmon'])).stdout
  const visitFifty = async (first: number, hosts: readonly TestHost[]): Promise<void> => {
    const times = await Promise.all(
      Array.from({ length: 50 }, (_, at) => visit(cluster, hosts[at % hosts.length]!, first + at)),
    )
    t.diagnostic(`the last response took ${Math.round(Math.max(...times))} ms`)
    assert.notEqual(await processes(), '')
    await untilIdle(hosts)
    assert.equal(await processes(), '')
  }
  await untilIdle(cluster.hosts)
  await visitFifty(0, cluster.hosts)

  const roles = await cluster.host('m1').docker('node', 'ls', '--format', '{{.Hostname}} {{.ManagerStatus}}')
  const leader = cluster.host(/(\w+) Leader/.exec(roles)![1]!)
  await leader.host.kill()
  await visitFifty(
    25,
    cluster.hosts.filter((host) => host !== leader),
  )
})
