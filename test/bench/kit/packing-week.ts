/**
 * Replays a week of 30 services without reservations through the leader's real loops.
 *
 * The services arrive within a quarter of an hour, and three of them get a new version each day. Their sum peaks at 80
 * % of the memory of four nodes. The peer is the strategy `spread`, without moves and without kills by the node.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { seededRandom, type Random } from '../../../src/shared/base/random.ts'
import { PackingCluster } from '../../sim/packing-cluster.ts'
import { cyclic, DAY_MS, MIB, MINUTE_MS, spiking, steady, type Workload } from '../../sim/packing-workloads.ts'
import { row, type Row } from './rows.ts'

const SERVICES = 30
const DAYS = 7
const RELEASES_PER_DAY = 3
const PEAK_SHARE = 0.8
const CLUSTER_BYTES = 16_384 * MIB
const SHAPES = { equal: [2, 2, 2, 2], mixed: [1, 1, 2, 4] }
/** The step of Google's trace. */
const STEP_MS = 5 * MINUTE_MS
const TIMES_MS = Array.from({ length: (DAYS * DAY_MS) / STEP_MS }, (_, step) => step * STEP_MS)
/** For services with one replica, `spread` chooses the node with the fewest tasks. */
const SPREAD = { spec: { schedulerStrategy: 'spread', noPressureRelief: true } }
/** With the default of 5 s, one crash loop would count as 17,000 kills a day. */
const SLOW_RESTARTS = { task: { restart: { delayNs: STEP_MS * 1e6 } } }

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0)
const findPeak = (workload: Workload): number => Math.max(...TIMES_MS.map((atMs) => workload(atMs, 0)))

/** Sizes span a factor of 20. Half of the services are steady, 40 % follow the day, and 10 % spike once a day. */
function generateWorkload(random: Random): Workload {
  const size = 20 ** (random.below(1_000) / 1_000)
  const kind = random.below(10)
  if (kind < 5) return steady(size)
  return kind < 9 ? cyclic(size, DAY_MS, random) : spiking(size, DAY_MS, random)
}

/** Reads the jobs that have a file `JOB_DAY` for each day. Each line has the CPU and the memory of five minutes. */
function readTraces(directory: string): readonly Workload[] {
  const files = new Set(readdirSync(directory))
  const jobs = new Set([...files].map((file) => file.replace(/_\d+$/, '')))
  return [...jobs].flatMap((job) => {
    const days = Array.from({ length: DAYS }, (_, day) => `${job}_${day + 1}`)
    if (!days.every((file) => files.has(file))) return []
    const lines = days.flatMap((file) => readFileSync(join(directory, file), 'utf8').trim().split('\n'))
    const values = lines.map((line) => Number(line.split(' ')[1]))
    return (nowMs: number) => values[Math.min(Math.floor(nowMs / STEP_MS), values.length - 1)]!
  })
}

function chooseWorkloads(seed: number, traces: readonly Workload[]): readonly Workload[] {
  const random = seededRandom(seed)
  const chosen = Array.from({ length: SERVICES }, () =>
    traces.length === 0 ? generateWorkload(random) : traces[random.below(traces.length)]!,
  )
  const factor = (CLUSTER_BYTES * PEAK_SHARE) / findPeak((atMs) => sum(chosen.map((each) => each(atMs, 0))))
  return chosen.map((workload) => (nowMs, ageMs) => factor * workload(nowMs, ageMs))
}

async function replay(
  workloads: readonly Workload[],
  sizes: readonly number[],
  settings: Parameters<typeof PackingCluster.start>[1] = {},
) {
  // Nodes report every 10 s. The workloads change far more slowly.
  const cluster = await PackingCluster.start(sizes, { ...settings, sampleMs: 30_000 })
  for (const [index, workload] of workloads.entries()) {
    await cluster.deploy(`s${index}`, workload, SLOW_RESTARTS)
    await cluster.clock.run(30_000)
  }
  const slacks: number[] = []
  const nodesInUse: number[] = []
  cluster.clock.every(STEP_MS, () => {
    const used = sum(workloads.map((workload) => workload(cluster.clock.monotonicMs(), 0)))
    slacks.push(1 - used / sum(workloads.map((_, index) => cluster.estimate(`s${index}`) ?? 0)))
    nodesInUse.push([...cluster.nodes.values()].filter(({ containers }) => containers.size > 0).length)
  })
  for (let release = 0; release < DAYS * RELEASES_PER_DAY; release += 1) {
    await cluster.deploy(`s${release}`, workloads[release]!, SLOW_RESTARTS)
    await cluster.clock.run(DAY_MS / RELEASES_PER_DAY)
  }
  return {
    kills: cluster.kills.length,
    settledKills: cluster.kills.filter(({ ageMs }) => ageMs > MINUTE_MS).length,
    moves: cluster.moves.length,
    writes: cluster.estimateWrites,
    slack: sum(slacks) / slacks.length,
    nodes: Math.max(...nodesInUse),
  }
}

/** Returns the number of nodes that best-fit-decreasing uses, if it knows each service's peak and leaves no margin. */
function countBestFit(workloads: readonly Workload[], sizes: readonly number[]): number {
  const nodes = sizes.map((size) => ({ size, free: size }))
  for (const peak of workloads.map(findPeak).sort((a, b) => b - a)) {
    const [best] = nodes.filter(({ free }) => free >= peak).sort((a, b) => a.free / a.size - b.free / b.size)
    best!.free -= peak
  }
  return nodes.filter(({ size, free }) => free < size).length
}

async function compare(workloads: readonly Workload[], shape: readonly number[]) {
  const sizes = shape.map((share) => (CLUSTER_BYTES * share) / sum(shape))
  const ample = [...sizes, ...sizes, ...sizes]
  return {
    now: await replay(workloads, sizes),
    spread: await replay(workloads, sizes, SPREAD),
    pack: await replay(workloads, ample, { spec: { schedulerStrategy: 'pack' } }),
    bestFit: countBestFit(workloads, ample),
  }
}

type Comparison = Awaited<ReturnType<typeof compare>>

function toRows(label: string, results: readonly Comparison[]): readonly Row[] {
  const mean = (of: (each: Comparison) => number): number => sum(results.map(of)) / results.length
  const compareKills = (name: string, kind: 'kills' | 'settledKills'): Row =>
    row(
      `${label}: ${name}, against spread`,
      mean(({ now }) => now[kind]),
      'a week',
      mean(({ spread }) => spread[kind]),
      null,
    )
  return [
    compareKills('kills for lack of memory', 'kills'),
    compareKills('those of tasks older than a minute', 'settledKills'),
    row(`${label}: slack of the estimates`, 100 * mean(({ now }) => now.slack), '%'),
    row(`${label}: moves for each task`, mean(({ now }) => now.moves) / SERVICES, 'a week'),
    row(`${label}: stored estimates for each service`, mean(({ now }) => now.writes) / SERVICES, 'a week'),
    row(
      `${label}: pack, most nodes in use`,
      mean(({ pack }) => pack.nodes),
      'nodes',
      mean(({ bestFit }) => bestFit),
    ),
    row(
      `${label}: pack, kills for lack of memory`,
      mean(({ pack }) => pack.kills),
      'a week',
    ),
  ]
}

export async function replayWeeks(clusters: number, traceDirectory: string | undefined): Promise<readonly Row[]> {
  const traces = traceDirectory === undefined ? [] : readTraces(traceDirectory)
  if (traceDirectory !== undefined && traces.length === 0) throw new Error(`${traceDirectory} has no trace of a week`)
  const rows: Row[] = []
  for (const [name, shape] of Object.entries(SHAPES)) {
    const results: Comparison[] = []
    for (let seed = 1; seed <= clusters; seed += 1) results.push(await compare(chooseWorkloads(seed, traces), shape))
    rows.push(...toRows(`${name} nodes`, results))
  }
  return rows
}
