/**
 * A manager waits for a node that was stopped, and replaces the tasks of a node that was killed. The user can set the
 * delay.
 */
// Runs alone: other clusters would delay the heartbeats on which a failover depends.
import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { nodeIdOf, settledTasks, tasksOf } from '../kit/service-tasks.ts'

const IMAGE = 'silent:1'
/** Time until a silent node is down, with the default heartbeat period. */
const DEFAULT_DOWN_MS = 3_000

let cluster: TestCluster
let manager: TestHost
let w1: TestHost
let w2: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2quiet', prefix: '198.18.73', hosts: ['m1', 'w1', 'w2'] })
  ;[manager, w1, w2] = cluster.hosts as [TestHost, TestHost, TestHost]
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE, [w1, w2])
  await manager.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'web',
    '--replicas',
    '2',
    '--replicas-max-per-node',
    '1',
    '--constraint',
    'node.role==worker',
    IMAGE,
  )
})
after(async () => cluster[Symbol.asyncDispose]())

/** Returns the state and message of `docker node inspect`. */
const stateOf = async (host: string): Promise<string> =>
  (await manager.docker('node', 'inspect', '--format', '{{.Status.State}} {{.Status.Message}}', host)).trim()

test('a node keeps its tasks after a clean stop, and is down after a kill', async () => {
  const tasks = await settledTasks(manager, 'web', 2)
  const restarting = await nodeIdOf(w1)
  const own = tasks.find(({ NodeID }) => NodeID === restarting)
  await w1.killDaemon('SIGTERM')
  await w2.killDaemon('SIGKILL')
  await eventually('the killed node to be down', async () => /^down/.test(await stateOf('w2')))
  assert.equal(await stateOf('w1'), 'unknown restarting', 'silent for longer, and awaited')
  await w1.startDaemon()
  await eventually('the node to be back', async () => (await stateOf('w1')) === 'ready')
  const [kept, ...others] = (await tasksOf(manager, 'web')).filter(({ NodeID }) => NodeID === restarting)
  assert.deepEqual(
    [kept?.ID, kept?.DesiredState, kept?.Status.ContainerStatus?.PID, others],
    [own?.ID, 'running', own?.Status.ContainerStatus?.PID, []],
  )
  await w2.startDaemon()
  await settledTasks(manager, 'web', 2)
})

test('a network cut restarts only the task that another node can take, and status says how to spread it', async () => {
  const create = ['service', 'create', '--detach', '--constraint=node.role==worker']
  await manager.docker(...create, '--name=agent', '--mode=global', IMAGE)
  await manager.docker(...create, '--name=free', '--replicas=2', IMAGE)
  const listProcesses = async (service: string): Promise<readonly string[]> => {
    const tasks = await settledTasks(manager, service, 2)
    return tasks.map(({ ID, Status }) => `${ID} ${Status.ContainerStatus?.PID ?? 0}`).sort()
  }
  const countNodes = async (): Promise<number> =>
    new Set((await settledTasks(manager, 'free', 2)).map(({ NodeID }) => NodeID)).size
  const readStatus = async (): Promise<string> => JSON.stringify((await manager.api('GET', '/status')).body)
  const before = [await listProcesses('web'), await listProcesses('agent')]
  assert.equal(await countNodes(), 2)

  await w2.host.setLink(false)
  await eventually('the free task to be replaced', async () => (await countNodes()) === 1)
  const replicas = await manager.docker('service', 'ls', '--format', '{{.Name}} {{.Replicas}}')
  assert.match(replicas, /agent 1\/1\nfree 2\/2\nweb 1\/2/)
  assert.doesNotMatch(await readStatus(), /not-spread/, 'no other node could take a replica yet')
  await w2.host.setLink(true)
  await eventually('the advice', async () => (await readStatus()).includes('essaim service update --force free'))
  await eventually('the old task to stop', async () => (await w2.docker('ps', '--quiet', '--filter=name=free')) === '')
  assert.deepEqual([await listProcesses('web'), await listProcesses('agent')], before)

  await manager.docker('service', 'update', '--force', '--quiet', 'free')
  assert.equal(await countNodes(), 2)
  assert.doesNotMatch(await readStatus(), /not-spread/)
})

test('swarm update --dispatcher-heartbeat applies immediately, and nodes are down after three periods', async () => {
  await manager.docker('swarm', 'update', '--dispatcher-heartbeat', '60s')
  await w2.killDaemon('SIGKILL')
  await delay(2 * DEFAULT_DOWN_MS)
  assert.doesNotMatch(await stateOf('w2'), /^down/)
  await manager.docker('swarm', 'update', '--dispatcher-heartbeat', '2s')
  await eventually('the killed node to be down', async () => /^down/.test(await stateOf('w2')))
  assert.match(await stateOf('w1'), /^ready/, 'it beat each 60 s before')
})
