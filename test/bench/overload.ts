/**
 * Deploys a stack to far more nodes than this machine can carry, on Essaim and on dockerd in swarm mode.
 *
 *     npm run bench -- overload [--json] [--nodes=50] [--tasks=150] [--minutes=3] [--previous]
 *
 * With `--previous`, the peer is the previous release of Essaim instead of dockerd.
 *
 * Each cluster has three managers, and each node has the image. Each service has ten tasks on one overlay network.
 * Running tasks are counted by their processes, because a question to the daemons would add load. A cluster gets the
 * whole time, also if it converges earlier, so that a later fall shows. 50 nodes need about 10 GB of memory.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import pLimit from 'p-limit'
import { eventually, PRODUCT, TestCluster, TestHost } from '../kit/cluster.ts'
import { startDockerd } from '../kit/docker-hosts.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { findProcesses } from './kit/memory-of.ts'
import { print, row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    nodes: { type: 'string', default: '50' },
    tasks: { type: 'string', default: '150' },
    minutes: { type: 'string', default: '3' },
    previous: { type: 'boolean', default: false },
  },
})
const TASKS = Number(options.tasks)
const MANAGERS = 3
const TASKS_PER_SERVICE = 10
const SERVICE = { image: 'demo:1', command: ['busybox', 'httpd', '-f'], healthcheck: { disable: true } }
const POLL_MS = 2_000
const SETUP_LIMIT_MS = 600_000
/** The setup is not what is measured, so it must not overload the machine. */
const setUp = pLimit(4)

type StartNode = (cluster: TestCluster, name: string, number: number) => Promise<TestHost>

const startEssaimNode =
  (product: string): StartNode =>
  async (cluster, name, number) => {
    const socket = join(cluster.network.options.sharedRunDir, `${name}.sock`)
    const node = new TestHost(await cluster.network.addHost(name, number), socket, [])
    node.product = product
    await node.startDaemon()
    return node
  }

const startDockerNode: StartNode = async (cluster, name, number) =>
  startDockerd(cluster, await cluster.network.addHost(name, number))

async function formSwarm(cluster: TestCluster, first: TestHost, others: readonly TestHost[]): Promise<void> {
  // The history must keep every task, because the replacements are counted from it.
  await first.docker('swarm', 'init', '--advertise-addr', first.address, '--task-history-limit=1000')
  const managerToken = await first.docker('swarm', 'join-token', '--quiet', 'manager')
  const workerToken = await first.docker('swarm', 'join-token', '--quiet', 'worker')
  for (const node of others.slice(0, MANAGERS - 1)) await cluster.join(node, first, managerToken)
  await setUp.map(others.slice(MANAGERS - 1), (node) => cluster.join(node, first, workerToken))
  const areReady = async (): Promise<boolean> => {
    const states = await first.docker('node', 'ls', '--format={{.Status}}')
    return states.split('\n').filter((state) => state === 'Ready').length === others.length + 1
  }
  await eventually('all nodes to be ready', areReady, SETUP_LIMIT_MS)
}

function writeStack(path: string): void {
  const services = Array.from({ length: Math.ceil(TASKS / TASKS_PER_SERVICE) }, (_, at) => {
    const replicas = Math.min(TASKS_PER_SERVICE, TASKS - at * TASKS_PER_SERVICE)
    // dockerd needs IPVS for virtual addresses, which not every kernel has.
    const deploy = { replicas, endpoint_mode: 'dnsrr' }
    return [`s${at}`, { ...SERVICE, deploy }] as const
  })
  writeFileSync(path, JSON.stringify({ version: '3.8', services: Object.fromEntries(services) }))
}

/** Returns the highest count, the largest fall below an earlier count, and when all tasks first ran. */
async function watchTasks(nodes: readonly TestHost[]) {
  const startedMs = performance.now()
  const seen = { most: 0, largestFall: 0, secondsUntilAll: Number.NaN }
  while (performance.now() < startedMs + Number(options.minutes) * 60_000) {
    await delay(POLL_MS)
    const running = nodes.flatMap(({ host }) => findProcesses(host.pids(), /^busybox httpd/)).length
    if (running >= TASKS && seen.most < TASKS) seen.secondsUntilAll = (performance.now() - startedMs) / 1_000
    process.stderr.write(`${running} `)
    seen.most = Math.max(seen.most, running)
    seen.largestFall = Math.max(seen.largestFall, seen.most - running)
  }
  return seen
}

async function countReplacements(manager: TestHost): Promise<number> {
  const { body } = await manager.api('GET', '/tasks')
  const tasks = body as readonly { readonly ServiceID: string; readonly Slot: number }[]
  return tasks.length - new Set(tasks.map(({ ServiceID, Slot }) => `${ServiceID} ${Slot}`)).size
}

async function measure(startNode: StartNode) {
  await using cluster = await TestCluster.start({ name: 'boverl', hosts: [] })
  const numbers = Array.from({ length: Number(options.nodes) }, (_, at) => at + 1)
  const nodes = await setUp.map(numbers, (number) => startNode(cluster, `n${number}`, 10 + number))
  const [first, ...others] = nodes as [TestHost, ...TestHost[]]
  await cluster.importDemoImage('demo:1', [first])
  const archive = join(cluster.network.options.stateDir, 'image.tar')
  await first.docker('image', 'save', '--output', archive, 'demo:1')
  await setUp.map(others, (node) => node.docker('image', 'load', '--input', archive))
  await formSwarm(cluster, first, others)

  const file = join(cluster.network.options.stateDir, 'stack.yaml')
  writeStack(file)
  const client = first.spawnDocker('stack', 'deploy', '--resolve-image=never', '--compose-file', file, 'app')
  client.stderr?.pipe(process.stderr)
  const seen = await watchTasks(nodes)
  client.kill()
  const replacements = await eventually('the list of tasks', () => countReplacements(first), SETUP_LIMIT_MS)
  process.stderr.write(`\n${replacements} tasks were replaced\n`)
  return { ...seen, replacements }
}

const startPeerNode = options.previous ? startEssaimNode(buildPrevious()) : startDockerNode
const ours = await measure(startEssaimNode(PRODUCT))
const peer = await measure(startPeerNode)
print([
  row('the most tasks that ran', ours.most, '', peer.most, ours.most / peer.most),
  row('until all tasks ran', ours.secondsUntilAll, 's', peer.secondsUntilAll),
  row('the largest fall of running tasks', ours.largestFall, '', peer.largestFall, null),
  row('replaced tasks', ours.replacements, '', peer.replacements, null),
])
