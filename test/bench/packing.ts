/**
 * Measures how well the scheduler packs. The results do not depend on the machine.
 *
 *     npm run bench -- packing [--json] [--clusters N] [--traces DIRECTORY] [--workloads N]
 *
 * The first part replays a week without reservations: see kit/packing-week.ts. `--traces` replaces its generated
 * services by those of HiPro-IT/CPU-and-Memory-resource-usage-from-Google-Cluster-Data on GitHub.
 *
 * The second part counts the nodes that the strategies need for 50 seeded workloads with reservations.
 * There are two peers. Best-fit-decreasing knows every task in advance. The linear bound allows splitting tasks: it is
 * the total CPU or memory, divided by that of one node.
 *
 * Half of the workloads follow Google's traces: log-normal requests over three orders of magnitude, with memory loosely
 * tied to CPU (Reiss et al., SoCC 2012). The others follow Azure's: a few sizes, mostly one or two cores, with 0.75 to
 * 8 GiB per core (Cortez et al., SOSP 2017). Services have 1 to 100 replicas. They arrive all together, or one after
 * another.
 *
 * For `spread`, the result is the largest difference between a service's task counts on two eligible nodes.
 */
import { parseArgs } from 'node:util'
import { seededRandom, type Random } from '../../src/shared/base/random.ts'
import { SchedulerCore } from '../../src/manager/scheduler/index.ts'
import { makeNode, makeService, makeTask } from '../unit/manager/scheduler/builders.ts'
import { replayWeeks } from './kit/packing-week.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  allowPositionals: true,
  options: {
    json: { type: 'boolean' },
    workloads: { type: 'string', default: '50' },
    clusters: { type: 'string', default: '10' },
    traces: { type: 'string' },
  },
})

const GIB = 2 ** 30
const NODE = { cpus: 64, memory: 256 * GIB }
/** More than any workload needs, so that no task is refused. */
const NODES = 700
/** The total reservations of a workload, in nodes. */
const NODES_WORTH = 120

interface Size {
  readonly cpus: number
  readonly memory: number
}

interface Replicated extends Size {
  readonly name: string
  readonly replicas: number
}

type Shape = (random: Random) => Size

const fraction = (random: Random): number => (random.below(2 ** 30) + 0.5) / 2 ** 30
const normal = (random: Random): number =>
  Math.sqrt(-2 * Math.log(fraction(random))) * Math.cos(2 * Math.PI * fraction(random))
const within = (value: number, least: number, most: number): number => Math.min(most, Math.max(least, value))

const google: Shape = (random) => {
  const cpu = normal(random)
  const memory = 0.6 * cpu + 0.8 * normal(random)
  const share = (deviation: number): number => within(0.02 * Math.exp(1.1 * deviation), 0.0005, 0.5)
  return {
    cpus: Math.round(share(cpu) * NODE.cpus * 1000) / 1000,
    memory: Math.round(share(memory) * (NODE.memory / 2 ** 20)) * 2 ** 20,
  }
}

const AZURE_CORES = [1, 1, 1, 1, 1, 2, 2, 2, 4, 4, 8, 16]
const AZURE_GIB_A_CORE = [0.75, 1.75, 1.75, 2, 3.5, 3.5, 4, 7, 8]

const azure: Shape = (random) => {
  const cpus = AZURE_CORES[random.below(AZURE_CORES.length)] ?? 1
  return { cpus, memory: cpus * (AZURE_GIB_A_CORE[random.below(AZURE_GIB_A_CORE.length)] ?? 1) * GIB }
}

/** Returns services whose reservations add up to `NODES_WORTH`. */
function workload(seed: number): readonly Replicated[] {
  const random = seededRandom(seed)
  const shape = seed % 2 === 0 ? azure : google
  const services: Replicated[] = []
  let worth = 0
  while (worth < NODES_WORTH) {
    const size = shape(random)
    const replicas = Math.round(within(Math.exp(1.2 + 1.2 * normal(random)), 1, 100))
    services.push({ ...size, name: `s${services.length}`, replicas })
    worth += replicas * Math.max(size.cpus / NODE.cpus, size.memory / NODE.memory)
  }
  return services
}

const shareOf = ({ cpus, memory }: Size): number => cpus / NODE.cpus + memory / NODE.memory

function bestFitDecreasing(services: readonly Replicated[]): number {
  const tasks = services.flatMap((service) => Array.from({ length: service.replicas }, (): Size => service))
  const nodes: { cpus: number; memory: number }[] = []
  for (const task of tasks.sort((left, right) => shareOf(right) - shareOf(left))) {
    let best: (typeof nodes)[number] | undefined
    for (const node of nodes) {
      if (node.cpus >= task.cpus && node.memory >= task.memory && (best === undefined || shareOf(node) < shareOf(best)))
        best = node
    }
    if (best === undefined) nodes.push((best = { ...NODE }))
    best.cpus -= task.cpus
    best.memory -= task.memory
  }
  return nodes.length
}

function linearBound(services: readonly Replicated[]): number {
  const sum = (amount: (size: Size) => number): number =>
    services.reduce((total, service) => total + service.replicas * amount(service), 0)
  return Math.ceil(Math.max(sum(({ cpus }) => cpus) / NODE.cpus, sum(({ memory }) => memory) / NODE.memory))
}

type Placement = ReadonlyMap<string, ReadonlyMap<string, number>>

/** Schedules the services. Returns the number of tasks by service and node. */
function place(services: readonly Replicated[], strategy: string, isBatch: boolean, constraint?: string): Placement {
  const core = new SchedulerCore()
  core.setStrategy(strategy)
  for (let at = 0; at < NODES; at += 1)
    core.setNode(makeNode(`n${at}`, { ...NODE, labels: { half: at % 2 === 0 ? 'left' : 'right' } }))
  const placement = new Map<string, Map<string, number>>()
  let left = 0
  const decide = (): void => {
    for (let more = true; more;) {
      const decisions = core.decide(0, 1_000)
      more = decisions.more
      for (const { taskId, nodeId } of decisions.assignments) {
        const service = taskId.slice(0, taskId.indexOf('.'))
        const counts = placement.get(service) ?? new Map<string, number>()
        placement.set(service, counts.set(nodeId, (counts.get(nodeId) ?? 0) + 1))
        left -= 1
      }
    }
  }
  for (const { name, replicas, cpus, memory } of services) {
    core.setService(makeService(name, replicas))
    left += replicas
    const task = { service: name, cpus, memory, ...(constraint === undefined ? {} : { constraints: [constraint] }) }
    for (let slot = 1; slot <= replicas; slot += 1) core.setTask(makeTask(`${name}.${slot}`, task), 0)
    if (!isBatch) decide()
  }
  decide()
  if (left !== 0) throw new Error(`${left} tasks found no node`)
  return placement
}

function nodesOf(placement: Placement): number {
  return new Set([...placement.values()].flatMap((counts) => [...counts.keys()])).size
}

/** Returns the largest difference between a service's task counts on two eligible nodes. */
function unevenness(placement: Placement, eligible: number): number {
  const differences = [...placement.values()].map(
    (counts) => Math.max(...counts.values()) - (counts.size < eligible ? 0 : Math.min(...counts.values())),
  )
  return Math.max(...differences)
}

interface Compared {
  readonly bound: number
  readonly decreasing: number
  readonly pack: number
  readonly packArriving: number
  readonly binpack: number
  readonly binpackArriving: number
  readonly spread: number
}

function compare(seed: number): Compared {
  const services = workload(seed)
  // These tasks never fill a node. A full node would not be eligible.
  const light = services.map((service) => ({
    ...service,
    cpus: 0.01,
    memory: 2 ** 20,
    replicas: service.replicas * 13,
  }))
  return {
    bound: linearBound(services),
    decreasing: bestFitDecreasing(services),
    pack: nodesOf(place(services, 'pack', true)),
    packArriving: nodesOf(place(services, 'pack', false)),
    binpack: nodesOf(place(services, 'binpack', true)),
    binpackArriving: nodesOf(place(services, 'binpack', false)),
    spread: Math.max(
      unevenness(place(light, 'spread', true), NODES),
      unevenness(place(light, 'spread', true, 'node.labels.half==left'), NODES / 2),
    ),
  }
}

const compared = Array.from({ length: Number(options.workloads) }, (_, at) => compare(at + 1))
const total = (of: (each: Compared) => number): number => compared.reduce((sum, each) => sum + of(each), 0)
/** Returns by how many per cent a strategy exceeds best-fit-decreasing: in total, in the median, and at worst. */
function above(name: string, of: (each: Compared) => number): readonly Row[] {
  const percent = (ours: number, theirs: number): number => 100 * (ours / theirs - 1)
  const each = compared.map((one) => percent(of(one), one.decreasing))
  return [
    row(
      `${name}: nodes, all workloads`,
      total(of),
      'nodes',
      total(({ decreasing }) => decreasing),
    ),
    row(
      `${name}: above best-fit-decreasing, all workloads`,
      percent(
        total(of),
        total(({ decreasing }) => decreasing),
      ),
      '%',
    ),
    row(`${name}: above best-fit-decreasing, median`, median(each), '%'),
    row(`${name}: above best-fit-decreasing, worst workload`, Math.max(...each), '%'),
  ]
}
print([
  ...(await replayWeeks(Number(options.clusters), options.traces)),
  ...above('linear bound', ({ bound }) => bound),
  ...above('pack, all together', ({ pack }) => pack),
  ...above('pack, service after service', ({ packArriving }) => packArriving),
  ...above('binpack, all together', ({ binpack }) => binpack),
  ...above('binpack, service after service', ({ binpackArriving }) => binpackArriving),
  row('spread: largest difference of a service’s counts', Math.max(...compared.map(({ spread }) => spread)), 'tasks'),
])
