/** Measures what a flood costs a node's processes, and decides whether that is in proportion to what was sent. */
import { readFileSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Sent } from './flooder.ts'

export interface Cost {
  /** CPU time of all threads. Unlike elapsed time, it hardly depends on the machine's load. */
  readonly cpuMs: number
  /** The peak of resident memory, above its size at the start. */
  readonly memoryBytes: number
}

/** The processes also do their usual work, compile code, and collect garbage when they like. */
const BASE: Cost = { cpuMs: 300, memoryBytes: 32 << 20 }
/** A TLS handshake, and the state of TLS and HTTP/2. */
const PER_CONNECTION: Cost = { cpuMs: 8, memoryBytes: 192 << 10 }
/** Each write can arrive alone, and then wakes the process. */
const PER_WRITE: Cost = { cpuMs: 0.02, memoryBytes: 0 }
const PER_BYTE: Cost = { cpuMs: 0.000_5, memoryBytes: 8 }
const PER_SERVED_REQUEST: Cost = { cpuMs: 0.2, memoryBytes: 256 }

/** Linux reports CPU time in hundredths of a second. */
const TICK_MS = 10
/** The processes have finished with a flood when they use less than `QUIET_CPU_MS` within `QUIET_MS`. */
const QUIET_MS = 300
const QUIET_CPU_MS = 30
const MAX_QUIET_CHECKS = 400

/** Runs `work`, waits until the processes are quiet again, and returns what they have used together. */
export async function measure<T>(pids: readonly number[], work: () => Promise<T>): Promise<readonly [T, Cost]> {
  const total = (read: (pid: number) => number): number => pids.reduce((sum, pid) => sum + read(pid), 0)
  // Resets the peak. Source: proc_pid_clear_refs(5).
  for (const pid of pids) writeFileSync(`/proc/${pid}/clear_refs`, '5')
  const before = { cpuMs: total(cpuMs), memoryBytes: total(residentBytes) }
  const result = await work()
  for (let check = 0; check < MAX_QUIET_CHECKS; check += 1) {
    const earlierMs = total(cpuMs)
    await sleep(QUIET_MS)
    if (total(cpuMs) - earlierMs < QUIET_CPU_MS) break
  }
  const memoryBytes = Math.max(0, total((pid) => statusBytes(pid, 'VmHWM')) - before.memoryBytes)
  return [result, { cpuMs: total(cpuMs) - before.cpuMs, memoryBytes }]
}

/** Returns a sentence for each limit that the cost exceeds. */
export function findExcess(
  cost: Cost,
  { connections, writes, bytes }: Sent,
  servedRequests: number,
): readonly string[] {
  const limit = (kind: keyof Cost): number =>
    BASE[kind] +
    PER_CONNECTION[kind] * connections +
    PER_WRITE[kind] * writes +
    PER_BYTE[kind] * bytes +
    PER_SERVED_REQUEST[kind] * servedRequests
  const found: string[] = []
  if (cost.cpuMs > limit('cpuMs')) found.push(`more CPU time than ${Math.round(limit('cpuMs'))} ms`)
  if (cost.memoryBytes > limit('memoryBytes')) found.push(`more memory than ${toMiB(limit('memoryBytes'))} MiB`)
  return found
}

export function formatCost({ cpuMs, memoryBytes }: Cost, { connections, bytes }: Sent): string {
  const whole = `${bytes} bytes on ${connections} connections cost ${cpuMs} ms and ${toMiB(memoryBytes)} MiB`
  if (bytes === 0) return whole
  return `${whole}; per byte, ${((1_000 * cpuMs) / bytes).toFixed(2)} µs and ${(memoryBytes / bytes).toFixed(1)} bytes`
}

export const residentBytes = (pid: number): number => statusBytes(pid, 'VmRSS')

const toMiB = (bytes: number): number => Math.round(bytes / 2 ** 20)

function statusBytes(pid: number, field: string): number {
  const line = new RegExp(`^${field}:\\s+(\\d+) kB$`, 'm').exec(readFileSync(`/proc/${pid}/status`, 'utf8'))
  return Number(line?.[1] ?? 0) * 1024
}

function cpuMs(pid: number): number {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
  // The fields `utime` and `stime`, counted from the end of the program's name. Source: proc_pid_stat(5).
  const [user, system] = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ')
    .slice(11, 13)
  return (Number(user) + Number(system)) * TICK_MS
}
