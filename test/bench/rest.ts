/**
 * Measures the wake-ups and CPU time of an idle node, outside a swarm and as a swarm of one node. The agent sends a
 * heartbeat every 500 ms, and Raft every 100 ms.
 *
 *     npm run bench -- rest [--json] [--seconds 12]
 */
import { readdirSync, readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { startPair, type BenchEngine } from './kit/engines.ts'
import { print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: { json: { type: 'boolean' }, seconds: { type: 'string', default: '12' } },
})

/** The work that follows a start has ended after this time. */
const SETTLE_MS = 8_000
/** The bundles of essaimd and of its manager. */
const OURS = /\/dist\/(essaimd|manager)\.js/

interface Usage {
  readonly wakeups: number
  readonly cpuMs: number
}

/** Returns the totals of the threads that exist now. */
function usage({ host }: BenchEngine): Usage {
  let wakeups = 0
  let cpuMs = 0
  for (const pid of host.pids()) {
    if (!OURS.test(readOf(`/proc/${pid}/cmdline`))) continue
    for (const thread of threadsOf(pid)) {
      const folder = `/proc/${pid}/task/${thread}`
      wakeups += Number(/^voluntary_ctxt_switches:\s*(\d+)/m.exec(readOf(`${folder}/status`))?.[1] ?? 0)
      cpuMs += Number(readOf(`${folder}/schedstat`).split(' ')[0]) / 1e6
    }
  }
  return { wakeups, cpuMs }
}

function threadsOf(pid: number): readonly string[] {
  try {
    return readdirSync(`/proc/${pid}/task`)
  } catch {
    return []
  }
}

/** Returns a file's text, or '' if its process has ended. */
function readOf(file: string): string {
  try {
    return readFileSync(file, 'utf8')
  } catch {
    return ''
  }
}

async function measure(engine: BenchEngine, what: string): Promise<readonly Row[]> {
  await delay(SETTLE_MS)
  const before = usage(engine)
  const startedMs = performance.now()
  await delay(Number(options.seconds) * 1_000)
  const seconds = (performance.now() - startedMs) / 1_000
  const after = usage(engine)
  return [
    row(`${what}: wakeups`, (after.wakeups - before.wakeups) / seconds, '/s'),
    row(`${what}: CPU`, (after.cpuMs - before.cpuMs) / seconds, 'ms/s'),
  ]
}

await using pair = await startPair({ peer: false })
const alone = await measure(pair.ours, 'outside of a swarm')
await pair.ours.docker('swarm', 'init', '--advertise-addr', pair.ours.host.address)
print([...alone, ...(await measure(pair.ours, 'a swarm of one'))])
