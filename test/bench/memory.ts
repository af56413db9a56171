/**
 * Measures the memory of an idle node: essaimd, manager and conmon, without the containers' own processes.
 *
 * Peer: dockerd 26.1 with its containerd and shims. Each node first starts and removes 50 containers. It then stays
 * idle for longer than the minute in which essaimd's heap may grow (src/daemon/process/heap-growth.ts).
 * `kit/memory-of.ts` explains how pages are counted.
 *
 *     npm run bench -- memory [--json] [--rest 75] [--containers 20]
 */
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { eventually } from '../kit/cluster.ts'
import { startPair, type BenchEngine } from './kit/engines.ts'
import { findProcesses, memoryOf, pssOf } from './kit/memory-of.ts'
import { print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    rest: { type: 'string', default: '75' },
    containers: { type: 'string', default: '20' },
  },
})
const CONTAINERS = Number(options.containers)
const WORK = 50

/** Programs of the engines. The other processes in their cgroup belong to containers or to the simulated host. */
const OURS = /(essaimd\.js|manager\.js|conmon|dockerd|containerd)/

interface Memory {
  readonly alone: number
  readonly pss: number
}

function measure(engine: BenchEngine): Memory {
  const pids = findProcesses(engine.host.pids(), OURS)
  return { alone: memoryOf(pids), pss: pssOf(pids) }
}

async function scale(
  manager: BenchEngine,
  service: string,
  replicas: number,
  nodes: readonly BenchEngine[],
): Promise<void> {
  await manager.docker('service', 'scale', '--detach', `${service}=${replicas}`)
  await eventually(
    `${replicas} containers`,
    async () => {
      const lists = await Promise.all(
        nodes.map(async (node) => ((await node.api('GET', '/containers/json')).body as readonly unknown[]).length),
      )
      return lists.reduce((sum, length) => sum + length, 0) === replicas
    },
    120_000,
  )
}

async function service(manager: BenchEngine, image: string, constraint: string): Promise<void> {
  await manager.docker(
    'service',
    'create',
    '--detach',
    '--quiet',
    '--name',
    's',
    '--replicas',
    '0',
    '--stop-signal',
    'SIGKILL',
    '--constraint',
    constraint,
    image,
    'sleep',
    '100000',
  )
}

async function measureNode(
  name: string,
  manager: BenchEngine,
  node: BenchEngine,
): Promise<{ readonly rest: Memory; readonly each: Memory }> {
  await scale(manager, name, WORK, [node])
  await scale(manager, name, 0, [node])
  await delay(Number(options.rest) * 1000)
  const rest = measure(node)
  await scale(manager, name, CONTAINERS, [node])
  await delay(2_000)
  const busy = measure(node)
  return { rest, each: { alone: (busy.alone - rest.alone) / CONTAINERS, pss: (busy.pss - rest.pss) / CONTAINERS } }
}

await using pair = await startPair()
const { ours, peer } = pair
const rows: Row[] = []
await delay(5_000)
const idle = measure(ours)
rows.push(row('outside a swarm, after the start', idle.alone, 'MB', measure(peer).alone))
for (const engine of [ours, peer]) {
  await engine.docker('swarm', 'init', '--advertise-addr', engine.host.address)
  await service(engine, pair.image, 'node.role==manager')
}
const [manager, dockerd] = await Promise.all([measureNode('s', ours, ours), measureNode('s', peer, peer)])
await scale(ours, 's', 0, [ours])
const worker = await pair.addEssaimd()
await worker.docker(
  'swarm',
  'join',
  '--token',
  await ours.docker('swarm', 'join-token', '-q', 'worker'),
  `${ours.host.address}:2377`,
)
await ours.docker('service', 'rm', 's')
await service(ours, pair.image, 'node.role==worker')
const joined = await measureNode('s', ours, worker)
rows.push(
  row('manager node (manager and worker in one)', manager.rest.alone, 'MB', dockerd.rest.alone),
  row("  the same, sum of the kernel's PSS", manager.rest.pss, 'MB', dockerd.rest.pss),
  row('worker node', joined.rest.alone, 'MB', dockerd.rest.alone),
  row("  the same, sum of the kernel's PSS", joined.rest.pss, 'MB', dockerd.rest.pss),
  row('each container', joined.each.alone, 'MB', dockerd.each.alone),
  row("  the same, sum of the kernel's PSS", joined.each.pss, 'MB', dockerd.each.pss),
)
print(rows)
