/**
 * Measures the CPU time and wake-ups of an idle node, outside a swarm and as a swarm of one node.
 *
 * Peer: dockerd 26.1 with its containerd. All nodes are measured at the same time. CPU time is that of their cgroups,
 * so it includes threads and programs that exit meanwhile. Some work is done once a minute, so measure whole minutes.
 *
 *     npm run bench -- rest [--json] [--seconds 60]
 */
import { readdirSync, readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { startPair, type BenchEngine } from './kit/engines.ts'
import { print, row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: { json: { type: 'boolean' }, seconds: { type: 'string', default: '60' } },
})

/** By then, essaimd has stored its first metrics and keeps its heap small (src/daemon/process/heap-growth.ts). */
const SETTLE_MS = 75_000

interface Usage {
  readonly wakeups: number
  readonly cpuMs: number
}

/** Returns the totals so far. Wake-ups are those of the threads that exist now. */
function usage(engine: BenchEngine): Usage {
  let wakeups = 0
  for (const pid of engine.host.pids())
    for (const thread of threadsOf(pid))
      wakeups += Number(
        /^voluntary_ctxt_switches:\s*(\d+)/m.exec(readOf(`/proc/${pid}/task/${thread}/status`))?.[1] ?? 0,
      )
  return { wakeups, cpuMs: engine.cpuSeconds() * 1_000 }
}

function threadsOf(pid: number): readonly string[] {
  try {
    return readdirSync(`/proc/${pid}/task`)
  } catch {
    return []
  }
}

/** Returns a file's text, or '' if its process has exited. */
function readOf(file: string): string {
  try {
    return readFileSync(file, 'utf8')
  } catch {
    return ''
  }
}

/** Returns the usage per second. */
async function measure(engine: BenchEngine): Promise<Usage> {
  await delay(SETTLE_MS)
  const before = usage(engine)
  const startedMs = performance.now()
  await delay(Number(options.seconds) * 1_000)
  const seconds = (performance.now() - startedMs) / 1_000
  const after = usage(engine)
  return { wakeups: (after.wakeups - before.wakeups) / seconds, cpuMs: (after.cpuMs - before.cpuMs) / seconds }
}

await using pair = await startPair()
const outsider = await pair.addEssaimd()
for (const engine of [pair.ours, pair.peer])
  await engine.docker('swarm', 'init', '--advertise-addr', engine.host.address)
const [outside, ours, peer] = await Promise.all([measure(outsider), measure(pair.ours), measure(pair.peer)])
print([
  row('outside of a swarm: wakeups', outside.wakeups, '/s'),
  row('outside of a swarm: CPU', outside.cpuMs, 'ms/s'),
  row('a swarm of one: wakeups', ours.wakeups, '/s', peer.wakeups),
  row('a swarm of one: CPU', ours.cpuMs, 'ms/s', peer.cpuMs),
])
