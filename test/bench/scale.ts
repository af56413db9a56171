/**
 * Measures what grows with a cluster of real daemons and containers, at a quarter, a half and the full size.
 *
 *     npm run bench -- scale [--json] [--nodes 30] [--services 300] [--tasks 2000] [--seconds 60] [--rounds 3]
 *                            [--shares 0.25,0.5,1] [--plot out/bench/scale.svg] [--only-idle]
 *     npm run bench -- scale --remote-task [--json] [--known 50,2000] [--networks 10] [--routes] [--previous]
 *
 * Each size is a new cluster with three managers and at least one worker. Each stack has ten services and a network.
 * Every third service has a route, and every tenth a volume. A dashboard is open on the leader. The idle figures cover
 * essaimd, the manager process and HAProxy. They leave out conmon and the containers. The full size needs about 10 GB
 * of memory.
 *
 * All nodes share the cores of this machine, so the time to start all tasks shows the sum of their work. The CPU time
 * of one node shows what a machine of its own would have to do.
 *
 * `--remote-task` measures what the start of one task costs each other node (kit/remote-task.ts). `--previous` compares
 * that with the previous release.
 */
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import pLimit from 'p-limit'
import { LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { eventually, PRODUCT, ROOT, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { leaderAmong } from '../kit/manager-state.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { FAULTS } from './kit/faults.ts'
import { findProcesses, memoryOf, readSpent } from './kit/memory-of.ts'
import { plotGrowth } from './kit/plots.ts'
import { measureRemoteTask } from './kit/remote-task.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    nodes: { type: 'string', default: '30' },
    services: { type: 'string', default: '300' },
    tasks: { type: 'string', default: '2000' },
    seconds: { type: 'string', default: '60' },
    'only-idle': { type: 'boolean' },
    rounds: { type: 'string', default: '3' },
    shares: { type: 'string', default: '0.25,0.5,1' },
    plot: { type: 'string', default: join(ROOT, 'out/bench/scale.svg') },
    'remote-task': { type: 'boolean', default: false },
    known: { type: 'string', default: '50,2000' },
    networks: { type: 'string', default: '10' },
    routes: { type: 'boolean', default: false },
    previous: { type: 'boolean', default: false },
  },
})
const SECONDS = Number(options.seconds)
const MANAGERS = ['m1', 'm2', 'm3']
const SERVICES_PER_STACK = 10
const MAX_CONCURRENT_RELEASES = 8
const POLL_PER_TASK_MS = 2.5
const LIMIT_MS = 1_800_000
const SERVICE = {
  image: 'demo:1',
  command: ['sh', '-c', 'trap "exit 0" TERM; busybox seq 1000; echo listening; busybox httpd -f -p 80 & wait'],
  healthcheck: { disable: true },
}

interface Size {
  readonly nodes: number
  readonly services: number
  readonly tasks: number
}

async function essaim(host: TestHost, args: readonly string[], input = ''): Promise<string> {
  const command = ['-H', `unix://${host.socket}`, ...args]
  const { status, stdout, stderr } = await runCommand(join(PRODUCT, 'bin/essaim'), command, {
    input,
    timeoutMs: LIMIT_MS,
  })
  // `status` exits with status 1 when it finds a problem.
  assert.ok(status === 0 || (args[0] === 'status' && stdout !== ''), `essaim ${args.join(' ')}: ${stderr}`)
  return stdout
}

/** Services with a volume have one task, on a manager. So the loss of a worker needs no data. */
function createServices({ services, tasks }: Size): readonly object[] {
  const withVolume = Math.floor(services / SERVICES_PER_STACK)
  let tasksLeft = tasks - withVolume
  let servicesLeft = services - withVolume
  return Array.from({ length: services }, (_, index) => {
    if (index % SERVICES_PER_STACK === SERVICES_PER_STACK - 1)
      return { ...SERVICE, volumes: ['data:/data'], deploy: { placement: { constraints: ['node.role==manager'] } } }
    const replicas = Math.ceil(tasksLeft / servicesLeft--)
    tasksLeft -= replicas
    const route = {
      [`traefik.http.routers.r${index}.rule`]: `Host(\`r${index}.test\`)`,
      [`traefik.http.services.r${index}.loadbalancer.server.port`]: '80',
    }
    return { ...SERVICE, deploy: { replicas, labels: index % 3 === 0 ? route : {} } }
  })
}

function deploy(host: TestHost, stack: string, services: readonly object[]) {
  const file = { services: Object.fromEntries(services.map((each, at) => [`s${at}`, each])), volumes: { data: {} } }
  return essaim(host, ['stack', 'deploy', '-c', '-', stack], JSON.stringify(file))
}

/**
 * Counts the tasks' processes. The managers still list the tasks of a lost node as running, and asking each daemon
 * would add to the work that is measured.
 */
async function untilRunning(hosts: readonly TestHost[], tasks: number): Promise<void> {
  const hasAll = async (): Promise<boolean> => {
    await delay(tasks * POLL_PER_TASK_MS)
    return hosts.flatMap(({ host }) => findProcesses(host.pids(), /^busybox httpd/)).length === tasks
  }
  await eventually(`${tasks} containers`, hasAll, LIMIT_MS)
}

function readUse({ host }: TestHost) {
  const pids = findProcesses(host.pids(), /dist\/(essaimd|manager)\.js|^\S*haproxy/)
  const counters = /eth0:(.*)/
    .exec(readFileSync(`/proc/${host.pid}/net/dev`, 'utf8'))![1]!
    .trim()
    .split(/ +/)
  const cpuSeconds = pids.reduce((sum, pid) => sum + readSpent(pid).cpuSeconds, 0)
  return { pids, cpuSeconds, bytes: Number(counters[0]) + Number(counters[8]) }
}

async function measureIdle(groups: Readonly<Record<string, readonly TestHost[]>>): Promise<readonly Row[]> {
  // The heaps shrink within a minute after the last work.
  await delay(SECONDS * 1_250)
  const before = new Map(Object.values(groups).flatMap((hosts) => hosts.map((host) => [host, readUse(host)] as const)))
  await delay(SECONDS * 1_000)
  const after = new Map(before.keys().map((host) => [host, readUse(host)]))
  return Object.entries(groups).flatMap(([name, hosts]) => {
    const rate = (key: 'cpuSeconds' | 'bytes'): number =>
      median(hosts.map((host) => after.get(host)![key] - before.get(host)![key])) / SECONDS
    return [
      row(`idle ${name}: CPU`, 100 * rate('cpuSeconds'), '% core'),
      row(`idle ${name}: memory`, median(hosts.map((host) => memoryOf(after.get(host)!.pids))), 'MB'),
      row(`idle ${name}: traffic`, rate('bytes') / 1_000, 'kB/s'),
    ]
  })
}

async function time(name: string, work: (round: number) => Promise<unknown>, rounds = 1): Promise<Row> {
  const seconds: number[] = []
  for (let round = 0; round < rounds; round += 1) {
    const startedMs = performance.now()
    await work(round)
    seconds.push((performance.now() - startedMs) / 1_000)
  }
  process.stderr.write(`${name}: ${median(seconds).toFixed(1)} s\n`)
  return row(name, median(seconds), 's')
}

/** Returns the CPU time that the nodes have used since `before`, or since their start. */
function describeWork(name: string, hosts: readonly TestHost[], before: readonly number[] = []): readonly Row[] {
  const seconds = hosts.map((host, at) => readUse(host).cpuSeconds - (before[at] ?? 0))
  return [
    row(`${name}: CPU of a worker`, median(seconds.slice(MANAGERS.length)), 's'),
    row(`${name}: CPU of the busiest manager`, Math.max(...seconds.slice(0, MANAGERS.length)), 's'),
  ]
}

async function measureCommands(manager: TestHost, tasks: number): Promise<readonly Row[]> {
  const rounds = Number(options.rounds)
  const search = async (): Promise<void> => {
    const lines = await essaim(manager, ['stack', 'logs', '--grep', 'listening'])
    assert.ok(lines.split('listening').length > tasks, lines.slice(0, 2_000))
  }
  const release = (round: number) =>
    deploy(manager, 'probe', [
      { ...SERVICE, environment: { round }, deploy: { replicas: 2, update_config: { monitor: '1s' } } },
    ])
  const rows = [
    await time('service ls', () => essaim(manager, ['service', 'ls']), rounds),
    await time('status', () => essaim(manager, ['status']), rounds),
    await time('search in all logs', search, rounds),
  ]
  await release(-1)
  rows.push(await time('release of two tasks, watched for 1 s', release, rounds))
  await essaim(manager, ['stack', 'rm', 'probe'])
  return rows
}

async function measureRecovery(cluster: TestCluster, tasks: number): Promise<readonly Row[]> {
  const { hosts } = cluster
  const managers = hosts.slice(0, MANAGERS.length)
  const loseOne = async (name: string, host: TestHost, recovered: () => Promise<unknown>): Promise<Row> => {
    await untilRunning(hosts, tasks)
    const powerOn = await FAULTS['power-off']!(cluster, host)
    const result = await time(name, recovered)
    await powerOn()
    await eventually(
      'all nodes',
      async () => !/Down|Unknown|Unreach/.test(await managers[0]!.docker('node', 'ls')),
      LIMIT_MS,
    )
    return result
  }
  const worker = await loseOne('loss of a worker: all tasks run', hosts.at(-1)!, () =>
    untilRunning(hosts.slice(0, -1), tasks),
  )
  const leader = await leaderAmong(managers)
  const follower = managers.find((host) => host !== leader)!
  const write = () => follower.docker('node', 'update', '--label-add', 'written=yes', follower.name)
  const election = await loseOne('loss of the leader: a write succeeds', leader, () =>
    eventually('a write', write, LIMIT_MS),
  )
  await untilRunning(hosts, tasks)
  await Promise.all(hosts.map(({ host }) => host.setLink(false)))
  await Promise.all(hosts.map(({ host }) => host.kill()))
  const powerCut = await time('power cut on all nodes: all tasks run', async () => {
    await Promise.all(hosts.map((host) => cluster.startAgain(host)))
    await untilRunning(hosts, tasks)
  })
  return [worker, election, powerCut, ...describeWork('power cut', hosts)]
}

async function measure(size: Size): Promise<readonly Row[]> {
  const workers = Array.from({ length: size.nodes - MANAGERS.length }, (_, index) => `w${index + 1}`)
  await using cluster = await TestCluster.start({
    name: 'bscale',
    prefix: '198.18.172',
    hosts: [...MANAGERS, ...workers],
  })
  await cluster.formSwarm(MANAGERS)
  const leader = await leaderAmong(cluster.hosts.slice(0, MANAGERS.length))
  await cluster.importDemoImage('demo:1', [leader])
  await essaim(leader, ['http', 'enable'])
  const services = createServices(size)
  const cpuBefore = cluster.hosts.map((host) => readUse(host).cpuSeconds)
  const start = await time('deploy all stacks', async () => {
    const firsts = [...services.keys()].filter((at) => at % SERVICES_PER_STACK === 0)
    await pLimit(MAX_CONCURRENT_RELEASES).map(firsts, (at) =>
      deploy(leader, `app${at}`, services.slice(at, at + SERVICES_PER_STACK)),
    )
    await untilRunning(cluster.hosts, size.tasks)
  })
  const work = describeWork('deploy', cluster.hosts, cpuBefore)
  for (const { name, host } of cluster.hosts)
    assert.ok(findProcesses(host.pids(), /^\S*haproxy/).length > 0, `${name} runs no HAProxy`)
  await using browser = await TestBrowser.start()
  using dashboard = await LocalDashboard.start(['-H', `unix://${leader.socket}`])
  const page = await browser.open(await dashboard.link())
  await page.locator('[data-task]').first().waitFor()
  const idle = await measureIdle({ leader: [leader], worker: cluster.hosts.slice(MANAGERS.length) })
  if (options['only-idle'] === true) return idle
  const commands = await measureCommands(leader, size.tasks)
  return [...idle, start, ...work, ...commands, ...(await measureRecovery(cluster, size.tasks))]
}

async function measureSizes(): Promise<void> {
  const rows: Row[] = []
  for (const share of options.shares.split(',').map(Number)) {
    const part = (full: string, least: number): number => Math.max(least, Math.round(Number(full) * share))
    const services = part(options.services, 1)
    const size = { nodes: part(options.nodes, MANAGERS.length + 1), services, tasks: part(options.tasks, services) }
    const label = `${size.nodes} nodes, ${size.services} services, ${size.tasks} tasks`
    process.stderr.write(`${label}\n`)
    rows.push(...(await measure(size)).map((each) => ({ ...each, size: { share, label } })))
  }
  print(rows)
  mkdirSync(dirname(options.plot), { recursive: true })
  writeFileSync(options.plot, plotGrowth(rows))
}

if (options['remote-task']) {
  const rows = await measureRemoteTask({
    knownTasks: options.known.split(',').map(Number),
    networks: Number(options.networks),
    hasRoutes: options.routes,
    earlierBuild: options.previous ? buildPrevious() : undefined,
  })
  print(rows)
} else await measureSizes()
