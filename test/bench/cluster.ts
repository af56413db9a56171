/**
 * Measures a cluster of three managers and two workers, which Docker's own client drives. Each stack has a network and
 * three services of three replicas. One of these services publishes a port.
 *
 *     npm run bench -- cluster [--json] [--stacks 10] [--seconds 60] [--peer dockerd|none]
 *     npm run bench -- cluster --busy [--json] [--stacks 10] [--seconds 60]
 *
 * Peer: a swarm of dockerd 26.1, with the same files and commands. The clusters run one after the other, once each, so
 * the machine must be quiet. `--seconds` is the length of the idle measurement.
 *
 * A step ends when the nodes have exactly the expected processes, and a manager agrees. No requests are sent, because
 * Swarm's published ports need a kernel with IPVS. CPU time is that of the nodes' cgroups, so it includes all helpers
 * and the containers, but not the client.
 *
 * `--busy` has no peer. It updates the stacks on a quiet cluster, and again with 90,000 tracked connections, requests
 * through a route and a published port, health checks, logs and an open dashboard (kit/busy-cluster.ts). The second
 * update should take at most 1.5 times as long, if that load leaves a core free. Some requests fail, because the
 * servers neither finish their requests when they stop nor have a health check.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { eventually } from '../kit/cluster.ts'
import { makeBusy, ROUTE_LABELS } from './kit/busy-cluster.ts'
import { formSwarm, IMAGE, PEER_KIND, startNetwork, type BenchEngine, type BenchNetwork } from './kit/engines.ts'
import { findProcesses } from './kit/memory-of.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    busy: { type: 'boolean', default: false },
    stacks: { type: 'string', default: '10' },
    seconds: { type: 'string', default: '60' },
    peer: { type: 'string', default: 'dockerd' },
  },
})
if (!['dockerd', 'none'].includes(options.peer)) throw new Error('--peer is one of: dockerd, none')
for (const name of ['stacks', 'seconds'] as const)
  if (!/^[1-9]\d*$/.test(options[name])) throw new Error(`--${name} must be a positive integer`)

const NODES = 5
const MANAGERS = 3
const SERVICES = 3
const REPLICAS = 3
const STACKS = Array.from({ length: Number(options.stacks) }, (_, index) => `app${index}`)
const TASKS = STACKS.length * SERVICES * REPLICAS
const FIRST_PORT = 8000
const IDLE_MS = Number(options.seconds) * 1_000
/** A step's CPU time includes this time after its end, so that work which an engine postpones is counted. */
const CLEANUP_MS = 5_000
const TIMEOUT_MS = 600_000

type Nodes = readonly BenchEngine[]

/** The version is the server's realm, which has no effect but shows in the list of processes. */
function createStack(port: number, version: string): object {
  const service = {
    image: IMAGE,
    command: ['sh', '-c', `trap "exit 0" TERM; httpd -f -r ${version} & wait`],
    deploy: { replicas: REPLICAS, update_config: { parallelism: 1, order: 'stop-first' } },
  }
  const labels = options.busy && port === FIRST_PORT ? ROUTE_LABELS : {}
  const web = { ...service, ports: [`${port}:80`], deploy: { ...service.deploy, labels } }
  return { version: '3.8', services: { web, api: service, admin: service } }
}

async function deploy(nodes: Nodes, directory: string, version: string): Promise<void> {
  const file = join(directory, 'stack.json')
  for (const [index, stack] of STACKS.entries()) {
    writeFileSync(file, JSON.stringify(createStack(FIRST_PORT + index, version)))
    await nodes[0]!.docker('stack', 'deploy', '--resolve-image', 'never', '-c', file, stack)
  }
  await untilRunning(nodes, version)
}

function findServers(nodes: Nodes): readonly number[] {
  return nodes.flatMap(({ host }) => findProcesses(host.pids(), /^httpd /))
}

/**
 * Counts processes before it asks a manager. Requests add to the work that is measured, and after a power cut the
 * managers still list the lost tasks as running.
 */
async function untilRunning(nodes: Nodes, version: string): Promise<void> {
  const hasAll = async (): Promise<boolean> => {
    const servers = findServers(nodes)
    assert.equal(servers.length, TASKS)
    assert.equal(findProcesses(servers, new RegExp(`-r ${version}`)).length, TASKS)
    const replicas = await nodes[0]!.docker('service', 'ls', '--format', '{{.Replicas}}')
    return replicas.split('\n').every((line) => line === `${REPLICAS}/${REPLICAS}`)
  }
  await eventually(`${TASKS} tasks of ${version}`, hasAll, TIMEOUT_MS)
}

async function remove(nodes: Nodes): Promise<void> {
  const hasRemovedStacks = async (): Promise<boolean> => {
    const { status, stderr } = await nodes[0]!.tryDocker('stack', 'rm', ...STACKS)
    // Swarm sometimes refuses to remove a network that a stopping task still uses.
    if (status !== 0) process.stderr.write(`${nodes[0]!.kind} must be asked again: ${stderr}`)
    return status === 0
  }
  await eventually('the removal of the stacks', hasRemovedStacks, TIMEOUT_MS)
  await eventually('all servers to stop', async () => findServers(nodes).length === 0, TIMEOUT_MS)
  for (const node of nodes) {
    const isEmpty = async (): Promise<boolean> => (await node.docker('ps', '--all', '--quiet')) === ''
    await eventually(`${node.host.name} to remove its containers`, isEmpty, TIMEOUT_MS)
  }
}

/** Disconnects the hosts first, because the kernel would close the connections of a killed process. */
async function cutPower(nodes: Nodes): Promise<void> {
  await Promise.all(nodes.map(({ host }) => host.setLink(false)))
  await Promise.all(nodes.map(({ host }) => host.kill()))
  // The kernel removes their namespaces in the background.
  await delay(CLEANUP_MS)
}

const readCpuSeconds = (nodes: Nodes): number => nodes.reduce((sum, node) => sum + node.cpuSeconds(), 0)

async function measureStep(name: string, nodes: Nodes, work: () => Promise<void>): Promise<readonly Row[]> {
  const cpuBefore = readCpuSeconds(nodes)
  const startedMs = performance.now()
  await work()
  const seconds = (performance.now() - startedMs) / 1_000
  await delay(CLEANUP_MS)
  const cpuSeconds = readCpuSeconds(nodes) - cpuBefore
  process.stderr.write(`${nodes[0]!.kind}, ${name}: ${seconds.toFixed(1)} s, ${cpuSeconds.toFixed(1)} s of CPU\n`)
  return [row(name, seconds, 's'), row(`${name}: CPU`, cpuSeconds, 's')]
}

async function findLeader(nodes: Nodes): Promise<BenchEngine> {
  const list = await nodes[0]!.docker('node', 'ls', '--format', '{{.Hostname}} {{.ManagerStatus}}')
  const leader = nodes.find(({ host }) => list.includes(`${host.name} Leader`))
  assert.ok(leader, `the cluster has no leader: ${list}`)
  return leader
}

async function measureIdle(nodes: Nodes): Promise<readonly Row[]> {
  const leader = await findLeader(nodes)
  // The heaps shrink within a minute after the last work.
  await delay(IDLE_MS * 1.25)
  const before = new Map(nodes.map((node) => [node, node.cpuSeconds()]))
  await delay(IDLE_MS)
  const readMsPerSecond = (node: BenchEngine): number => ((node.cpuSeconds() - before.get(node)!) * 1e6) / IDLE_MS
  const roles = {
    leader: [leader],
    follower: nodes.slice(0, MANAGERS).filter((node) => node !== leader),
    worker: nodes.slice(MANAGERS),
  }
  const rows = Object.entries(roles).map(([role, members]) =>
    row(`idle ${role}: CPU`, median(members.map(readMsPerSecond)), 'ms/s'),
  )
  assert.ok((await findLeader(nodes)) === leader, 'the leader has changed during the idle measurement')
  for (const { name, value, unit } of rows) process.stderr.write(`${leader.kind}, ${name}: ${value} ${unit}\n`)
  return rows
}

async function startSwarm(network: BenchNetwork, kind: BenchEngine['kind']): Promise<Nodes> {
  const nodes: BenchEngine[] = []
  while (nodes.length < NODES) nodes.push(await network.add(kind))
  await formSwarm(nodes, MANAGERS)
  await delay(CLEANUP_MS)
  return nodes
}

async function measure(kind: BenchEngine['kind']): Promise<readonly Row[]> {
  await using network = await startNetwork()
  const nodes = await startSwarm(network, kind)
  const deployment = await measureStep('deploy all stacks', nodes, () => deploy(nodes, network.directory, 'v1'))
  const idle = await measureIdle(nodes)
  const update = await measureStep('update all stacks', nodes, () => deploy(nodes, network.directory, 'v2'))
  await cutPower(nodes)
  const recovery = await measureStep('all run again after a power cut', nodes, async () => {
    await Promise.all(nodes.map((node) => network.startAgain(node)))
    await untilRunning(nodes, 'v2')
  })
  const removal = await measureStep('remove all stacks', nodes, () => remove(nodes))
  return [...deployment, ...update, ...recovery, ...removal, ...idle]
}

async function measureBusy(): Promise<readonly Row[]> {
  await using network = await startNetwork()
  const nodes = await startSwarm(network, 'essaimd')
  await nodes[0]!.essaim('http', 'enable')
  await deploy(nodes, network.directory, 'v1')
  // Otherwise only the second of the measured updates would run compiled code.
  await deploy(nodes, network.directory, 'v2')
  await delay(CLEANUP_MS)
  const quiet = await measureStep('update, quiet', nodes, () => deploy(nodes, network.directory, 'v3'))
  await using cluster = await makeBusy({ network, nodes, publishedPort: FIRST_PORT, replicas: REPLICAS })
  const cpuBefore = readCpuSeconds(nodes)
  await delay(IDLE_MS)
  const cores = (readCpuSeconds(nodes) - cpuBefore) / (IDLE_MS / 1_000)
  const busy = await measureStep('update, busy', nodes, () => deploy(nodes, network.directory, 'v4'))
  const { responses, failures } = await cluster.stopRequests()
  const failed = Object.values(failures).reduce((sum, count) => sum + count, 0)
  return [
    ...quiet,
    ...busy,
    row('the busy update takes longer by a factor of (goal 1.5)', busy[0]!.value / quiet[0]!.value, ''),
    row('the load alone: CPU of the nodes', cores, 'cores'),
    row('requests that have failed', (100 * failed) / (responses + failed), '%'),
  ]
}

async function compareWithPeer(): Promise<readonly Row[]> {
  const ours = await measure('essaimd')
  const peer = options.peer === 'none' ? [] : await measure(PEER_KIND)
  return ours.map(({ name, value, unit }, index) => row(name, value, unit, peer[index]?.value))
}

print(options.busy ? await measureBusy() : await compareWithPeer())
