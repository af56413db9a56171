/**
 * Measures what the end of tasks costs the network thread of a node that tracks many connections.
 *
 *     npm run bench -- connections [--json] [--connections 90000]
 *
 * The real data plane runs in its own network namespace. A node has 90,000 connections at 750 short ones a second,
 * because the kernel keeps a closed one for two minutes. They lead through a published port to 20 tasks in equal parts,
 * and one in a hundred is still open. A replacement has the three steps of a rolling update: the task stops serving, it
 * ends, and its successor serves. The goal is 60 ms.
 *
 * The CPU time is that of all threads but the main one, with the kernel's part. It is the median of five rounds.
 */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { createNetworkPlane, type ClusterNetworkState, type NetworkPlane } from '../../src/overlay/index.ts'
import { IPPROTO_TCP } from '../../src/overlay/linux/conntrack.ts'
import { NETLINK_NETFILTER, NetlinkSocket } from '../../src/overlay/linux/netlink.ts'
import { CONNECTION } from '../../src/overlay/model/routing.ts'
import { systemClock } from '../../src/shared/base/clock.ts'
import { Faults } from '../../src/shared/base/faults.ts'
import { createLogger } from '../../src/shared/base/logger.ts'
import { trackFlow } from '../kit/tracked-flows.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    /** Set when the benchmark starts itself again in a new namespace. */
    inside: { type: 'boolean' },
    connections: { type: 'string', default: '90000' },
  },
})
const CONNECTIONS = Number(options.connections)
const ROUNDS = 5
const GOAL_MS = 60
/** The search for flows runs after a change is acknowledged. It has ended when the thread rests for this long. */
const QUIET_MS = 500
const QUIET_CPU_MS = 2

const VTEPS = { own: '198.18.78.1', other: '198.18.78.2' }
const PREFIXES = { ingress: '10.255.0', shop: '10.0.1' }
const PORTS = {
  web: { protocol: 'tcp', publishedPort: 8080, targetPort: 80 },
  syslog: { protocol: 'udp', publishedPort: 514, targetPort: 514 },
} as const

/** Each task is on both networks, and its number is the last byte of its addresses. */
interface Task {
  readonly number: number
  readonly serviceId: keyof typeof PORTS
  readonly nodeId: keyof typeof VTEPS
  readonly serving: boolean
}

const listTasks = (first: number, length: number, serviceId: Task['serviceId'], nodeId: Task['nodeId']): Task[] =>
  Array.from({ length }, (_, index) => ({ number: first + index, serviceId, nodeId, serving: true }))

const BUSY = [...listTasks(10, 10, 'web', 'other'), ...listTasks(20, 10, 'web', 'own')]
const SYSLOG = listTasks(30, 2, 'syslog', 'other')
const IDLE = listTasks(100, 90, 'web', 'other')
const TASKS = [...BUSY, ...SYSLOG, ...IDLE]
const SUCCESSOR = 250

function toState(sequence: number, tasks: readonly Task[]): ClusterNetworkState {
  return {
    sequence,
    nodeId: 'own',
    dataPathPort: 4789,
    dataPathAddress: VTEPS.own,
    networks: Object.entries(PREFIXES).map(([id, prefix], index) => ({
      id,
      name: id,
      driver: 'overlay',
      scope: 'swarm',
      subnets: [{ subnet: `${prefix}.0/24`, gateway: `${prefix}.1` }],
      internal: false,
      attachable: false,
      ingress: id === 'ingress',
      ipv6: false,
      labels: {},
      options: {},
      vni: 4_096 + index,
      createdAtMs: 0,
    })),
    peers: Object.entries(VTEPS).map(([nodeId, vtepAddress], index) => ({
      nodeId,
      vtepAddress,
      ordinal: 1 + index,
      ingressAddress: `${PREFIXES.ingress}.${1 + index}/24`,
    })),
    services: Object.entries(PORTS).map(([name, port]) => {
      return { serviceId: name, name, aliases: [], mode: 'vip', networkId: 'ingress', ports: [port] }
    }),
    endpoints: tasks.flatMap(({ number, ...task }) =>
      Object.entries(PREFIXES).map(([networkId, prefix]) => {
        return {
          ...task,
          taskId: `t${number}`,
          name: `t${number}`,
          aliases: [],
          networkId,
          address: `${prefix}.${number}/24`,
        }
      }),
    ),
  }
}

function trackConnections(): void {
  const socket = new NetlinkSocket(NETLINK_NETFILTER)
  for (let index = 0; index < CONNECTIONS; index += 1) {
    const turn = Math.floor(index / BUSY.length)
    trackFlow(socket, {
      protocol: IPPROTO_TCP,
      client: [`198.19.0.${1 + (index % BUSY.length)}`, 1_024 + turn],
      called: [VTEPS.own, PORTS.web.publishedPort],
      server: [`${PREFIXES.ingress}.${BUSY[index % BUSY.length]!.number}`, PORTS.web.targetPort],
      mark: CONNECTION.toOverlay,
      isClosed: turn % 100 !== 0,
    })
  }
  socket.close()
}

function readCpuMs(): number {
  const all = process.cpuUsage()
  const main = process.threadCpuUsage()
  return (all.user + all.system - main.user - main.system) / 1_000
}

async function untilQuiet(): Promise<void> {
  for (let earlierMs = -Infinity; readCpuMs() - earlierMs > QUIET_CPU_MS;) {
    earlierMs = readCpuMs()
    await delay(QUIET_MS)
  }
}

function planReplacement(task: Task): readonly (readonly Task[])[] {
  const others = TASKS.filter((each) => each !== task)
  return [[...others, { ...task, serving: false }], others, [...others, { ...task, number: SUCCESSOR }]]
}

async function measure(plane: NetworkPlane): Promise<readonly Row[]> {
  let sequence = 0
  const program = async (tasks: readonly Task[]): Promise<void> => {
    sequence += 1
    const programmed = new Promise((resolve) => plane.onProgrammed(resolve))
    plane.applyCluster(toState(sequence, tasks))
    await programmed
  }
  const measureSteps = async (steps: readonly (readonly Task[])[]): Promise<number> => {
    const timesMs: number[] = []
    while (timesMs.length < ROUNDS) {
      await program(TASKS)
      await untilQuiet()
      const beforeMs = readCpuMs()
      for (const tasks of steps) await program(tasks)
      await untilQuiet()
      timesMs.push(readCpuMs() - beforeMs)
    }
    return median(timesMs)
  }
  await program(TASKS)
  trackConnections()
  const survivors = TASKS.filter(({ nodeId, serviceId }) => nodeId === 'own' || serviceId === 'syslog')
  return [
    row('replace a task of another node', await measureSteps(planReplacement(BUSY[0]!)), 'ms', GOAL_MS),
    row('replace a task of this node', await measureSteps(planReplacement(BUSY.at(-1)!)), 'ms', GOAL_MS),
    row('replace a task with a UDP port', await measureSteps(planReplacement(SYSLOG[0]!)), 'ms', GOAL_MS),
    row('another node dies with 100 tasks', await measureSteps([survivors]), 'ms'),
  ]
}

async function inside(): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'essbench-net-'))
  const commands = [
    'link set lo up',
    'link add eth0 up type veth peer name peer0',
    'link set peer0 up',
    `address add ${VTEPS.own}/24 dev eth0`,
  ]
  execFileSync('ip', ['-batch', '-'], { input: `${commands.join('\n')}\n` })
  const basics = { clock: systemClock(), logger: createLogger({ level: 'warn' }) }
  const plane = createNetworkPlane({
    execRoot: join(directory, 'exec'),
    stateDir: join(directory, 'state'),
    ...basics,
    faults: new Faults(basics),
  })
  try {
    await plane.start()
    print(await measure(plane))
  } finally {
    await plane.stop()
    rmSync(directory, { recursive: true, force: true })
  }
}

if (options.inside) await inside()
else {
  const again = [import.meta.filename, '--inside', ...process.argv.slice(2)]
  const child = spawn('unshare', ['--net', '--mount', '--propagation', 'private', process.execPath, ...again], {
    stdio: 'inherit',
  })
  const [code] = (await once(child, 'exit')) as [number | null]
  process.exitCode = code ?? 1
}
