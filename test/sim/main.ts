/**
 * The simulator: `node test/sim/main.ts --seed N`, or `--seeds A..B`. A failing seed prints a command that repeats it.
 *
 * - `--minutes M` is the simulated time for each seed (default 10).
 * - `--part raft` runs only Raft, under the hardest faults. `--part cluster` runs managers with their loops and agents.
 * `--part roles` runs nodes that change their roles, and ignores `--minutes`. `--part volumes` runs services with
 * volumes that move, and `--part replication` the protocol of replicated volumes. `--part releases` kills the leader at
 * the steps of releases. `--part packing` runs tasks that use memory, and `--part moves` drains nodes and updates
 * services. `--part stops` stops and starts replicas. `--part mixed` mixes releases and stops with the commands of
 * Docker's client. `--part corruption` corrupts one stored object, and ignores `--minutes`.
 * The default is all parts.
 * - `--plant NAME` plants a bug (plants.ts, volume-plants.ts, replication-plants.ts, ../kit/old-bugs.ts), and stops at
 * the first seed that finds it.
 */
import { parseArgs } from 'node:util'
import { importEdited } from '../kit/edited-source.ts'
import { OLD_BUGS } from '../kit/old-bugs.ts'
import type { Plant } from './plants.ts'
import type { RunResult } from './raft-run.ts'
import { REPLICATION_PLANTS } from './replication-plants.ts'
import { useCollectableSignals } from './signals.ts'
import { VOLUME_PLANTS } from './volume-plants.ts'
import { startWatchdog } from './watchdog.ts'

/** These counters are results of a run. All others count faults. */
const NO_FAULTS = new Set([
  'elections',
  'writes',
  'reads',
  'healed',
  'restarted',
  'tailCut',
  'corruptionRefused',
  'snapshots',
  'calls',
  'verbsRefused',
  'tasksStarted',
  'tasksMoved',
  'looks',
  'setsTaken',
  'backupTaken',
  'takeovers',
  'moves',
  'pauses',
  'replicasReplaced',
  'releases',
  'stops',
  'memoryKills',
  'pressureMoves',
  'containedFaults',
])

const { values } = parseArgs({
  options: {
    seed: { type: 'string' },
    seeds: { type: 'string' },
    minutes: { type: 'string', default: '10' },
    part: { type: 'string' },
    plant: { type: 'string' },
    progress: { type: 'boolean', default: false },
  },
})

useCollectableSignals()
// An old bug changes the source, so nothing of the product may be imported before this.
const volumePlant = VOLUME_PLANTS[values.plant ?? '']
const replicationPlant = REPLICATION_PLANTS[values.plant ?? '']
const oldBug = OLD_BUGS[values.plant ?? ''] ?? volumePlant ?? replicationPlant
if (oldBug) importEdited(oldBug)
await import('../kit/expected-faults.ts')
const { CLUSTER_PLANTS, plantNamed } = await import('./plants.ts')
const { encryptRecords } = await import('./plain-records.ts')
const PARTS: Readonly<Record<string, (seed: number, minutes: number, plant?: Plant) => Promise<RunResult>>> = {
  raft: (await import('./raft-run.ts')).runRaftSeed,
  cluster: (await import('./cluster-run.ts')).runClusterSeed,
  roles: (await import('./roles-run.ts')).runRolesSeed,
  volumes: (await import('./volume-run.ts')).runVolumesSeed,
  releases: (await import('./release-run.ts')).runReleasesSeed,
  stops: (await import('./stop-run.ts')).runStopsSeed,
  corruption: (await import('./corruption-run.ts')).runCorruptionSeed,
  mixed: (await import('./mixed-run.ts')).runMixedSeed,
  moves: (await import('./moves-run.ts')).runMovesSeed,
  packing: (await import('./packing-run.ts')).runPackingSeed,
  replication: (await import('./replication-run.ts')).runReplicationSeed,
}

const minutes = Number(values.minutes)
const range = values.seeds?.split('..').map(Number)
const first = range?.[0] ?? Number(values.seed ?? 1)
const last = range?.[1] ?? first
const plant = values.plant === undefined || oldBug ? undefined : plantNamed(values.plant)
const planted =
  plant === undefined
    ? Object.keys(PARTS)
    : [(CLUSTER_PLANTS as readonly string[]).includes(plant) ? 'cluster' : 'raft']
const chosen = values.part ?? (volumePlant && 'volumes') ?? (replicationPlant && 'replication') ?? (oldBug && 'roles')
const parts = chosen === undefined ? planted : [chosen]
/** Several hundred times the duration of a run. */
const begins = startWatchdog(300_000)
const totals: Record<string, number> = {}
let failed = 0
let ran = 0
let fewestFaults = Infinity
/** Says how to repeat the current run. */
let again = ''
// A recorded fault ends the process.
process.on('uncaughtExceptionMonitor', () => process.stdout.write(again))

async function run(seed: number, part: string): Promise<void> {
  const runPart = PARTS[part]
  if (runPart === undefined) throw new Error(`no part is called ${part}: ${Object.keys(PARTS).join(', ')}`)
  begins(seed)
  const planting = values.plant === undefined ? '' : ` --plant ${values.plant}`
  again = `run again: node test/sim/main.ts --part ${part} --seed ${seed} --minutes ${minutes}${planting}\n`
  encryptRecords(seed % 4 === 0)
  const { violations, covered, simulatedMs } = await runPart(seed, minutes, plant)
  totals['simulatedMinutes'] = (totals['simulatedMinutes'] ?? 0) + simulatedMs / 60_000
  let faults = 0
  for (const [name, count] of Object.entries(covered)) {
    totals[name] = (totals[name] ?? 0) + count
    if (!NO_FAULTS.has(name)) faults += count
  }
  if (violations.length === 0) {
    fewestFaults = Math.min(fewestFaults, faults)
    return
  }
  failed += 1
  process.stdout.write(violations.map((text) => `seed ${seed}, ${part}: ${text}\n`).join(''))
  process.stdout.write(again)
}

/** After an interrupt, finish the current seed and print the summary. */
let isInterrupted = false
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => (isInterrupted = true))

for (let seed = first; seed <= last && !isInterrupted && !(values.plant !== undefined && failed > 0); seed += 1) {
  for (const part of parts) await run(seed, part)
  ran += 1
  // A run never yields to the event loop, so signals are handled here.
  await new Promise((resolve) => setImmediate(resolve))
  if (values.progress) process.stderr.write(`${ran} seeds, ${failed} failed\n`)
}

const covered = Object.entries(totals).map(([name, count]) => `${name} ${Math.round(count)}`)
const fewest = fewestFaults === Infinity ? '' : ` at least ${fewestFaults} faults each;`
process.stdout.write(`${ran} seeds (${parts.join(' and ')}), ${failed} failed;${fewest} ${covered.join(', ')}\n`)
process.exitCode = failed === 0 ? 0 : 1
