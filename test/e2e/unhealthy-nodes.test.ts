/** A node that is alive but cannot work. The tests run in order. failed-disks.test.ts has those that take minutes. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { Disk } from '../chaos/disk.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { injectFaults, NEEDS_INJECTOR } from '../kit/faults/index.ts'
import { historySays, statusSays } from '../kit/monitoring.ts'
import { createService, giveDisk, IMAGE, untilConditions } from '../kit/unhealthy-nodes.ts'
import { essaim, runningTask, taskSays, tasksOf } from '../kit/volumes.ts'

const ON_WORKER = '--constraint=node.role==worker'
const NO_RESTART = '--restart-condition=none'
const checkedBy = (command: string) => [`--health-cmd=${command}`, '--health-interval=1s', '--health-retries=2']

let cluster: TestCluster
let m1: TestHost
let w1: TestHost
let disk: Disk

before(async () => {
  cluster = await TestCluster.start({ name: 'unwell', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  disk = await giveDisk(w1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
  await createService(m1, 'site', ON_WORKER, '--publish=8080:80', ...checkedBy('echo >/checked'), IMAGE)
  await runningTask(cluster, m1, 'site')
})
after(() => cluster[Symbol.asyncDispose]())

async function assertSiteServes(): Promise<void> {
  assert.deepEqual(
    (await tasksOf(m1, 'site')).map(({ Status }) => Status.State),
    ['running'],
  )
  await cluster.curl(`http://${m1.address}:8080/`, '--fail', '--max-time', '30')
}

test('a bad command, sysctl or health check fails its task, and leaves the node healthy', async () => {
  await createService(m1, 'command', ON_WORKER, NO_RESTART, '--entrypoint=/missing', IMAGE)
  await createService(m1, 'sysctl', ON_WORKER, NO_RESTART, '--sysctl=net.ipv4.missing=1', IMAGE)
  await createService(m1, 'check', ON_WORKER, NO_RESTART, ...checkedBy('/missing'), '--health-start-period=1ms', IMAGE)
  await taskSays(m1, 'command', /starting container failed/)
  await taskSays(m1, 'sysctl', /starting container failed/)
  await taskSays(m1, 'check', /unhealthy container/)
  assert.doesNotMatch(w1.log(), /this node cannot/)
  await m1.docker('service', 'rm', 'command', 'sysctl', 'check')
})

test('while essaimd cannot fork, a healthy site keeps serving and a new task waits', NEEDS_INJECTOR, async () => {
  {
    await using _faults = await injectFaults([await w1.daemonPid()], [{ match: /^essaimd clone/, times: Infinity }])
    await untilConditions(m1, w1, ['cannot-start'])
    await createService(m1, 'once', ON_WORKER, NO_RESTART, '--no-healthcheck', IMAGE)
    await taskSays(m1, 'once', /^its node cannot start containers$/)
    await statusSays(m1, /^node-condition: Node w1 cannot start containers.*$/)
    await assertSiteServes()
  }
  await untilConditions(m1, w1, [])
  await runningTask(cluster, m1, 'once')
  await assertSiteServes()
  await historySays(m1, /w1 cannot start containers/, /w1 can start containers again/)
})

test('a node whose runtime is broken keeps its site, and recovers by itself', NEEDS_INJECTOR, async () => {
  {
    const rule = { match: /^essaimd execve \S*conmon /, error: 'EACCES', times: Infinity } as const
    await using _faults = await injectFaults([await w1.daemonPid()], [rule])
    await untilConditions(m1, w1, ['cannot-start'])
  }
  await untilConditions(m1, w1, [])
  await assertSiteServes()
})

test('a release succeeds although one of its tasks goes to a node whose disk has just become read-only', async () => {
  const file = join(m1.host.stateDir, 'compose.yaml')
  const deploy = { replicas: 2, restart_policy: { condition: 'none' } }
  const services = { web: { image: IMAGE, deploy }, agent: { image: IMAGE, deploy: { mode: 'global' } } }
  writeFileSync(file, JSON.stringify({ services }))
  const released = essaim(m1, 'stack', 'deploy', '--resolve-image=never', '-c', file, 'shop')
  await Promise.all([disk.fail(), released])
  for (const slot of [1, 2]) assert.equal((await runningTask(cluster, m1, 'shop_web', slot)).host, m1)
  assert.match(await essaim(m1, 'node', 'ls'), /w1 +Ready .* disk-read-only$/m)
  assert.match((await w1.tryDocker('info')).stderr, /This node cannot write to its disk/)
  await statusSays(m1, /^node-condition: Node w1 cannot write to its disk.*$/)
  await assertSiteServes()
})

test('a task that waits on an unhealthy node leaves as soon as another node can take it', async () => {
  await m1.docker('node', 'update', '--availability=pause', 'm1')
  await createService(m1, 'late', NO_RESTART, IMAGE)
  await taskSays(m1, 'late', /^its node cannot write to its disk$/)
  await m1.docker('node', 'update', '--availability=active', 'm1')
  await eventually('the task to run on m1', async () => (await runningTask(cluster, m1, 'late')).host === m1)
})
