/**
 * The simulator: `node test/sim/main.ts --seed N`, or `--seeds A..B`, with `--minutes M` of simulated time each
 * (default 10).
 *
 * `--part raft` runs Raft alone under the hardest faults, `--part cluster` whole managers with their loops and agents,
 * and `--part roles` nodes that change their roles (a short course that ignores `--minutes`); all when absent.
 * `--plant NAME` plants a mistake (plants.ts, ../kit/old-bugs.ts) and stops at the first seed that finds it. A failing
 * seed prints one line that runs it again.
 */
import { parseArgs } from 'node:util'
import { importEdited } from '../kit/edited-source.ts'
import { OLD_BUGS } from '../kit/old-bugs.ts'
import type { Plant } from './plants.ts'
import type { RunResult } from './raft-run.ts'
import { startWatchdog } from './watchdog.ts'

/** A fault is what the run did to the cluster; the rest of what it counts is what came of it. */
const NO_FAULTS = new Set([
  'elections',
  'writes',
  'reads',
  'healed',
  'restarted',
  'tailCut',
  'damageRefused',
  'snapshots',
  'verbs',
  'verbsRefused',
  'tasksStarted',
  'tasksMoved',
  'looks',
  'setsTaken',
  'backupTaken',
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

// An old bug changes the source, so nothing of the product may be imported before this.
const oldBug = OLD_BUGS[values.plant ?? '']
if (oldBug) importEdited(oldBug)
const { CLUSTER_PLANTS, plantNamed } = await import('./plants.ts')
const PARTS: Readonly<Record<string, (seed: number, minutes: number, plant?: Plant) => Promise<RunResult>>> = {
  raft: (await import('./raft-run.ts')).runRaftSeed,
  cluster: (await import('./cluster-run.ts')).runClusterSeed,
  roles: (await import('./roles-run.ts')).runRolesSeed,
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
const chosen = values.part ?? (oldBug && 'roles')
const parts = chosen === undefined ? planted : [chosen]
/** Some hundred times what a run takes. */
const begins = startWatchdog(300_000)
const totals: Record<string, number> = {}
let failed = 0
let ran = 0
let fewestFaults = Infinity

async function run(seed: number, part: string): Promise<void> {
  const runPart = PARTS[part]
  if (runPart === undefined) throw new Error(`no part is called ${part}: ${Object.keys(PARTS).join(', ')}`)
  begins(seed)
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
  const again = [
    `--part ${part} --seed ${seed} --minutes ${minutes}`,
    ...(values.plant === undefined ? [] : [`--plant ${values.plant}`]),
  ].join(' ')
  process.stdout.write(`run again: node test/sim/main.ts ${again}\n`)
}

/** Interrupted, it ends with the seed that it is at, and tells what was covered until then. */
let isInterrupted = false
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => (isInterrupted = true))

for (let seed = first; seed <= last && !isInterrupted && !(values.plant !== undefined && failed > 0); seed += 1) {
  for (const part of parts) await run(seed, part)
  ran += 1
  // A run never lets go of the thread: signals are taken here.
  await new Promise((resolve) => setImmediate(resolve))
  if (values.progress) process.stderr.write(`${ran} seeds, ${failed} failed\n`)
}

const covered = Object.entries(totals).map(([name, count]) => `${name} ${Math.round(count)}`)
const fewest = fewestFaults === Infinity ? '' : ` at least ${fewestFaults} faults each;`
process.stdout.write(`${ran} seeds (${parts.join(' and ')}), ${failed} failed;${fewest} ${covered.join(', ')}\n`)
process.exitCode = failed === 0 ? 0 : 1
