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

test('a node keeps its tasks after a clean stop, and loses them after a kill', async () => {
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

test('swarm update --dispatcher-heartbeat applies immediately, and nodes are down after three periods', async () => {
  await manager.docker('swarm', 'update', '--dispatcher-heartbeat', '60s')
  await w2.killDaemon('SIGKILL')
  await delay(2 * DEFAULT_DOWN_MS)
  assert.doesNotMatch(await stateOf('w2'), /^down/)
  await manager.docker('swarm', 'update', '--dispatcher-heartbeat', '2s')
  await eventually('the killed node to be down', async () => /^down/.test(await stateOf('w2')))
  assert.match(await stateOf('w1'), /^ready/, 'it beat each 60 s before')
})
