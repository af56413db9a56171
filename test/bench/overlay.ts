/**
 * Measures how fast a change of the cluster reaches the kernel, on one node with 200 containers and 100 services.
 *
 * The real data plane runs in its own network namespace, without traffic. A change removes one backend from a service's
 * load balancer, or adds it again. The time runs from `applyCluster` until every namespace has the change. It includes
 * up to 50 ms in which changes are merged. The goals are 500 ms, and an event loop delay below 20 ms (p99).
 *
 * For the last row, each container has a tracked connection. It leads to another task than the removed one. The goal is
 * 100 ms.
 *
 *     npm run bench -- overlay [--json] [--containers 200] [--services 100] [--changes 20]
 */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { parseArgs } from 'node:util'
import { systemClock } from '../../src/shared/base/clock.ts'
import { Faults } from '../../src/shared/base/faults.ts'
import { createLogger } from '../../src/shared/base/logger.ts'
import {
  createNetworkPlane,
  type ClusterNetworkState,
  type NetworkDefinition,
  type NetworkPlane,
} from '../../src/overlay/index.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    /** Set when the benchmark starts itself again in a new namespace. */
    inside: { type: 'boolean' },
    containers: { type: 'string', default: '200' },
    services: { type: 'string', default: '100' },
    changes: { type: 'string', default: '20' },
  },
})
const CONTAINERS = Number(options.containers)
const SERVICES = Number(options.services)
const OWN = '198.18.78.1'
const NETWORK: NetworkDefinition = {
  id: 'benchnetwork',
  name: 'bench',
  driver: 'overlay',
  scope: 'swarm',
  subnets: [{ subnet: '10.9.0.0/16', gateway: '10.9.255.254' }],
  internal: false,
  attachable: false,
  ingress: false,
  ipv6: false,
  labels: {},
  options: {},
  vni: 4_100,
  createdAtMs: 0,
}

const addressOf = (task: number): string => `10.9.${1 + (task >> 7)}.${1 + (task & 127)}`

function cluster(sequence: number, silent: number | undefined): ClusterNetworkState {
  return {
    sequence,
    nodeId: 'here',
    dataPathPort: 4789,
    dataPathAddress: OWN,
    networks: [NETWORK],
    peers: [{ nodeId: 'here', vtepAddress: OWN, ordinal: 1 }],
    services: Array.from({ length: SERVICES }, (_, at) => ({
      serviceId: `s${at}`,
      networkId: NETWORK.id,
      name: `s${at}`,
      aliases: [],
      virtualAddress: `10.9.200.${1 + at}`,
      mode: 'vip' as const,
      ports: [],
    })),
    endpoints: Array.from({ length: CONTAINERS }, (_, at) => ({
      taskId: `t${at}`,
      networkId: NETWORK.id,
      serviceId: `s${at % SERVICES}`,
      nodeId: 'here',
      address: addressOf(at),
      name: `t${at}`,
      aliases: [],
      serving: at !== silent,
    })),
  }
}

function programmed(plane: NetworkPlane, state: ClusterNetworkState): Promise<void> {
  return new Promise((resolve) => {
    plane.onProgrammed((sequence) => {
      if (sequence >= state.sequence) resolve()
    })
    plane.applyCluster(state)
  })
}

/** Returns the CPU time of a change, in ms. The kernel tracks an unreplied datagram for 30 s. */
async function measureWithFlows(plane: NetworkPlane, firstSequence: number): Promise<number> {
  const changes = 4
  for (const { netnsPath } of plane.sandboxes())
    execFileSync('nsenter', [`--net=${netnsPath}`, 'bash', '-c', `echo >/dev/udp/${addressOf(CONTAINERS - 1)}/9`])
  const before = process.cpuUsage()
  for (let at = 0; at < changes; at += 1)
    await programmed(plane, cluster(firstSequence + at, at % 2 === 0 ? at : undefined))
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 1000 / changes
}

async function measure(plane: NetworkPlane): Promise<readonly Row[]> {
  await programmed(plane, cluster(1, undefined))
  const started = performance.now()
  const before = process.cpuUsage()
  for (let at = 0; at < CONTAINERS; at += 1) {
    const containerId = at.toString(16).padStart(64, 'b')
    const dns = { nameservers: [], search: [], options: [] }
    await plane.createSandbox({
      containerId,
      containerName: `t${at}`,
      hostname: `t${at}`,
      dns,
      endpoints: [{ networkId: NETWORK.id, address: addressOf(at), aliases: [], driverOptions: {} }],
      ports: [],
      taskId: `t${at}`,
    })
  }
  const eachMs = (performance.now() - started) / CONTAINERS
  const making = process.cpuUsage(before)
  const delay = monitorEventLoopDelay({ resolution: 1 })
  delay.enable()
  const cpu = process.cpuUsage()
  const times: number[] = []
  const changes = Number(options.changes)
  for (let at = 0; at < changes; at += 1) {
    const from = performance.now()
    await programmed(plane, cluster(2 + at, at % 2 === 0 ? at % CONTAINERS : undefined))
    times.push(performance.now() - from)
  }
  delay.disable()
  const used = process.cpuUsage(cpu)
  const label = `${CONTAINERS} containers, ${SERVICES} services`
  return [
    row(`${label}: namespace of a container with all its rules`, eachMs, 'ms'),
    row(`${label}: CPU of a namespace`, (making.user + making.system) / 1000 / CONTAINERS, 'ms'),
    row(`${label}: a change reaches all namespaces, median`, median(times), 'ms', 500),
    row(`${label}: a change reaches all namespaces, slowest of ${changes}`, Math.max(...times), 'ms', 500),
    row(`${label}: CPU of a change`, (used.user + used.system) / 1000 / changes, 'ms'),
    row(`${label}: of that, in the kernel`, used.system / 1000 / changes, 'ms'),
    row(`${label}: main loop, p99`, delay.percentile(99) / 1e6, 'ms', 20),
    row(`${label}: CPU of a change while all have connections`, await measureWithFlows(plane, 2 + changes), 'ms', 100),
  ]
}

async function inside(): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'essbench-net-'))
  execFileSync('sh', [
    '-ec',
    `ip link set lo up; ip link add eth0 type veth peer name peer0; ip address add ${OWN}/24 dev eth0; ip link set eth0 up; ip link set peer0 up`,
  ])
  writeFileSync(join(directory, 'resolv.conf'), 'nameserver 127.0.0.1\n')
  const basics = { clock: systemClock(), logger: createLogger({ level: 'warn' }) }
  const plane = createNetworkPlane({
    execRoot: join(directory, 'exec'),
    stateDir: join(directory, 'state'),
    ...basics,
    faults: new Faults(basics),
    resolvConfPath: join(directory, 'resolv.conf'),
  })
  try {
    await plane.start()
    print(await measure(plane))
    for (const { containerId } of plane.sandboxes()) await plane.destroySandbox(containerId)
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
