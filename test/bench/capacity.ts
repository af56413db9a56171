/**
 * Measures a manager with a very large service: its memory, how long a snapshot blocks its event loop, and how long a
 * restart takes.
 *
 *     npm run bench -- capacity [--json] [--tasks 1000000]
 *
 * The manager runs from dist/ with all its loops. There are no nodes, so each task stays pending after the
 * orchestrator, the allocator and the scheduler have handled it.
 *
 * The memory peak comes from the kernel's counter, because reading the pages of such a large process stops it for 30
 * ms. Stalls are measured inside the process (kit/stall-watch.ts). They are also measured from outside, as the time of
 * an empty call during a backup and without one.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { ControlService } from '../../proto/gen/control.ts'
import { ServiceSpec } from '../../proto/gen/objects.ts'
import { callUnary } from '../../src/manager/rpc/index.ts'
import { LIMITS } from '../../src/shared/base/limits.ts'
import { peakRssOf, pssOf } from './kit/memory-of.ts'
import { ManagerProcesses } from './kit/managers.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  allowPositionals: true,
  options: { json: { type: 'boolean' }, tasks: { type: 'string', default: '1000000' } },
})
const tasks = Number(options.tasks)

/** The cluster counts as idle after this time without a commit. */
const QUIET_MS = 5_000
const PING_MS = 5
const PINGS_AT_REST = 400
const SNAPSHOTS = 5

function toSpec(name: string, replicas: number): ServiceSpec {
  return ServiceSpec.fromPartial({
    annotations: { name },
    task: {
      runtime: {
        $case: 'container',
        value: { image: 'busybox', env: Array.from({ length: 20 }, (_, at) => `KEY${at}=value`) },
      },
    },
    mode: { mode: { $case: 'replicated', value: { replicas } } },
  })
}

async function fill(managers: ManagerProcesses): Promise<void> {
  for (let created = 0; created < tasks; created += LIMITS.tasksOfService) {
    const spec = toSpec(`large${created}`, Math.min(tasks - created, LIMITS.tasksOfService))
    await callUnary(managers.first.local, ControlService.createService, { spec }, { timeoutMs: 60_000 })
  }
  let committed = 0
  let sinceMs = performance.now()
  for (;;) {
    await sleep(1_000)
    const metrics = await managers.first.metrics()
    if (metrics.raftCommitIndex !== committed) {
      committed = metrics.raftCommitIndex
      sinceMs = performance.now()
    }
    if ((metrics.tasksByState['pending'] ?? 0) >= tasks && performance.now() - sinceMs >= QUIET_MS) return
  }
}

/** Repeats an empty call until `until` returns true. Returns the time of each call in milliseconds. */
async function pings(managers: ManagerProcesses, until: (count: number) => boolean): Promise<readonly number[]> {
  const times: number[] = []
  while (!until(times.length)) {
    const before = performance.now()
    await managers.first.state()
    times.push(performance.now() - before)
    await sleep(PING_MS)
  }
  return times
}

interface Snapshot {
  readonly takenMs: number
  readonly bytes: number
  readonly callsMs: readonly number[]
  readonly stallMs: number
}

async function takeSnapshot(managers: ManagerProcesses): Promise<Snapshot> {
  const beganMs = performance.now()
  let done = false
  const backup = managers.first.takeBackup().finally(() => (done = true))
  const [callsMs, bytes] = await Promise.all([pings(managers, () => done), backup])
  return { takenMs: performance.now() - beganMs, bytes, callsMs, stallMs: await managers.first.longestStallMs() }
}

async function measure(managers: ManagerProcesses): Promise<readonly Row[]> {
  await managers.first.longestStallMs()
  const fillMs = performance.now()
  await fill(managers)
  const filledMs = performance.now() - fillMs
  const restMb = pssOf(managers.pids)
  const fillStallMs = await managers.first.longestStallMs()
  const rest = await pings(managers, (count) => count >= PINGS_AT_REST)
  const restStallMs = await managers.first.longestStallMs()
  const snapshots: Snapshot[] = []
  while (snapshots.length < SNAPSHOTS) snapshots.push(await takeSnapshot(managers))
  const peakMb = peakRssOf(managers.first.pid)
  await managers.first.kill()
  const startMs = performance.now()
  await managers.first.start()
  const name = `${tasks} tasks`
  return [
    row(`${name}: written through orchestrator, allocator and scheduler`, filledMs / 1_000, 's'),
    row(`${name}: PSS at rest`, restMb, 'MB'),
    row(`${name}: resident memory, peak with all snapshots`, peakMb, 'MB'),
    row(`${name}: a snapshot, encrypted and streamed`, median(snapshots.map(({ takenMs }) => takenMs)) / 1_000, 's'),
    row(`${name}: its size`, (snapshots[0]?.bytes ?? 0) / 2 ** 20, 'MiB'),
    row('an empty call, at rest: median', median(rest), 'ms'),
    row('an empty call, during the snapshots: median', median(snapshots.flatMap(({ callsMs }) => callsMs)), 'ms'),
    row('longest stall of the event loop: while tasks are written', fillStallMs, 'ms'),
    row('longest stall of the event loop: at rest', restStallMs, 'ms'),
    ...snapshots.map(({ stallMs }, at) => row(`longest stall of the event loop: snapshot ${at + 1}`, stallMs, 'ms')),
    row(`${name}: killed, started again and serving`, (performance.now() - startMs) / 1_000, 's'),
  ]
}

const directory = await mkdtemp(join(tmpdir(), 'essaim-bench-capacity-'))
try {
  await using managers = await ManagerProcesses.start(directory, 1)
  print(await measure(managers))
} finally {
  await rm(directory, { recursive: true, force: true })
}
process.exit()
