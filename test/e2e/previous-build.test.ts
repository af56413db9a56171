/** Upgrades a running cluster from the previous build to this one, node by node, under load. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PRODUCT, TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { importServers, NODE_MOUNTS, SERVER_HEALTH } from '../kit/graceful-server.ts'
import { buildPrevious, PREVIOUS_COMMIT } from '../kit/previous-build.ts'
import { startLoad } from '../kit/steady-load.ts'
import { essaim, runningTask, volumesNamed } from '../kit/volumes.ts'

const IMAGE = 'upgrade:1'
const MANAGERS = ['m1', 'm2', 'm3']
/** Each version gets to be a worker and a manager beside the other version. */
const ORDER = ['w1', 'm1', 'm2', 'm3', 'w2']

/** Lists each container with its process and start time. */
async function containers({ hosts }: TestCluster): Promise<readonly string[]> {
  const format = '{{.Name}} {{.State.Status}} {{.State.Pid}} {{.State.StartedAt}}'
  const list = async (host: TestHost): Promise<string> =>
    host.docker('inspect', '--format', format, ...(await host.docker('ps', '--all', '--quiet')).split('\n').sort())
  return Promise.all(hosts.map(list))
}

const tasks = (manager: TestHost): Promise<string> =>
  manager.docker('service', 'ps', '--format', '{{.ID}} {{.Node}} {{.DesiredState}}', 'web')

async function upgrade(host: TestHost): Promise<void> {
  await host.killDaemon('SIGTERM')
  host.product = PRODUCT
  await host.startDaemon()
}

/** Waits until all nodes are ready and all managers reachable, as the guide asks before the next node. */
async function untilWhole(manager: TestHost): Promise<void> {
  await eventually('all nodes to be ready', async () => {
    const lines = (await manager.docker('node', 'ls', '--format', '{{.Status}} {{.ManagerStatus}}')).split('\n')
    return lines.every((line) => /^Ready ?(Leader|Reachable)?$/.test(line))
  })
}

/** Runs a command in each worker's task, which reaches the other tasks by name over the overlay. */
async function execOnWorkers(cluster: TestCluster, manager: TestHost): Promise<void> {
  for (const worker of ['w1', 'w2']) {
    const id = await cluster.host(worker).docker('ps', '--quiet', '--no-trunc', '--filter', 'name=web')
    const fetch = ['/busybox', 'wget', '-q', '-O', '-', 'http://web/']
    await eventually(`exec from ${manager.name} on ${worker}`, () => manager.docker('exec', id, ...fetch))
  }
}

test(`a cluster of ${PREVIOUS_COMMIT} is upgraded node by node: no request fails and no container restarts`, async () => {
  await using cluster = await TestCluster.start({
    name: 'e2up',
    prefix: '198.18.141',
    hosts: ORDER,
    product: buildPrevious(),
  })
  const [m1, m3] = [cluster.host('m1'), cluster.host('m3')]
  await cluster.formSwarm(MANAGERS)
  await importServers([m1], 'upgrade', 1)
  await m1.docker('network', 'create', '--driver', 'overlay', 'back')
  await m1.docker(
    ...'service create --detach --name web --mode global --network back --publish 8080:80'.split(' '),
    ...NODE_MOUNTS,
    ...SERVER_HEALTH,
    IMAGE,
  )
  await m1.docker(
    ...'service create --detach --name db --constraint node.role==worker --mount source=db,target=/data'.split(' '),
    ...['--stop-grace-period', '1s', IMAGE, '/busybox', 'sh', '-c', 'echo started >> /data/log; /busybox sleep 3600'],
  )
  const database = await runningTask(cluster, m1, 'db')
  await m1.docker('run', '--detach', '--name', 'alone', IMAGE, '/busybox', 'sleep', '3600')
  await eventually('five tasks', async () =>
    (await m1.docker('service', 'ls', '--format', '{{.Replicas}}')).includes('5/5'),
  )
  const urls = cluster.hosts.map(({ address }) => `http://${address}:8080/`)
  for (const url of urls) await eventually(`an answer from ${url}`, () => cluster.curl(url))
  const before = { containers: await containers(cluster), tasks: await tasks(m1) }

  using load = startLoad(cluster, urls, 100)
  for (const name of ORDER) {
    await upgrade(cluster.host(name))
    await untilWhole(MANAGERS.includes(name) ? cluster.host(name) : m1)
    for (const manager of [m1, m3]) await execOnWorkers(cluster, manager)
    await m3.docker('config', 'create', `after-${name}`, '/etc/hostname')
  }
  const { answered, failures, losses } = await load.stop()

  assert.deepEqual(failures, {}, `the first failed requests: ${JSON.stringify(losses)}`)
  assert.ok(answered > 100, `only ${answered} requests were answered`)
  assert.deepEqual({ containers: await containers(cluster), tasks: await tasks(m1) }, before)
  assert.equal((await m1.docker('config', 'ls', '--quiet')).split('\n').length, ORDER.length)
  await eventually('the volume to be adopted', async () => (await volumesNamed(m1, 'db'))[0]?.Users.join() === 'db.1')
  await essaim(m1, 'node', 'drain', database.host.name)
  const { host, container } = await runningTask(cluster, m1, 'db')
  const readLog = (): Promise<string> => host.docker('exec', container, '/busybox', 'cat', '/data/log')
  await eventually('the moved task to have its data', async () => (await readLog()) === 'started\nstarted')
  await m1.docker('service', 'update', '--detach', '--update-parallelism', '0', '--env-add', 'AFTER=1', 'web')
  await eventually(
    'the upgraded cluster to update the service',
    async () => (await m1.docker('service', 'inspect', '--format', '{{.UpdateStatus.State}}', 'web')) === 'completed',
  )
})
