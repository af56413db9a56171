/** Keeps the memory of processes with secrets off the disk. */
import { readFileSync } from 'node:fs'

/**
 * Returns the option of prlimit(1) that prevents core dumps. The kernel ignores a limit of 0 if it passes dumps to a
 * program, but it writes no dump at all with a limit of 1 byte. A hard limit of 0 stays, because raising it can fail.
 */
export function formatCoreLimit(): string {
  const row = readFileSync('/proc/self/limits', 'utf8').split('\n')[CORE_ROW] ?? ''
  const hardLimit = row.trim().split(/\s+/).at(-2)
  return hardLimit === '0' ? '--core=0' : '--core=1'
}

/** The rows follow a heading, in the order of the limits' numbers. RLIMIT_CORE is 4. */
const CORE_ROW = 5
