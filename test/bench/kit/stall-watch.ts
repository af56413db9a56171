/**
 * Measures stalls of a manager's event loop. The manager loads this file with `--import`.
 *
 * The first SIGUSR2 starts the measurement. Each SIGUSR2 writes the longest stall since the previous one to the file in
 * ESSAIM_STALLS, in milliseconds. Time spent waiting for a CPU does not count, because it depends on the
 * machine's load.
 */
import { readFileSync, renameSync, writeFileSync } from 'node:fs'

const file = process.env['ESSAIM_STALLS'] ?? ''
const PERIOD_MS = 3
let timer: NodeJS.Timeout | undefined
let longestMs = 0

/** Returns how long the main thread has waited for a CPU. See proc_pid_schedstat(5). */
const waitedMs = (): number =>
  Number(readFileSync(`/proc/self/task/${process.pid}/schedstat`, 'latin1').split(' ')[1]) / 1e6

function watch(): NodeJS.Timeout {
  let last = { atMs: performance.now(), waitedMs: waitedMs() }
  return setInterval(() => {
    const now = { atMs: performance.now(), waitedMs: waitedMs() }
    longestMs = Math.max(longestMs, now.atMs - last.atMs - (now.waitedMs - last.waitedMs) - PERIOD_MS)
    last = now
  }, PERIOD_MS)
}

process.on('SIGUSR2', () => {
  timer ??= watch()
  writeFileSync(`${file}.new`, String(longestMs))
  renameSync(`${file}.new`, file)
  longestMs = 0
})
