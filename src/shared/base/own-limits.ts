/** Reads the resource limits of this process. Source: getrlimit(2). */
import { readFileSync } from 'node:fs'

/** The rows follow a heading, in the order of the limits' numbers. */
const ROWS = { data: 3, core: 5, processes: 7 }

/** Returns the highest value that a child can get without CAP_SYS_RESOURCE. It may be `Infinity`. */
export function readHardLimit(name: keyof typeof ROWS): number {
  const row = readFileSync('/proc/self/limits', 'utf8').split('\n')[ROWS[name]] ?? ''
  const limit = Number(row.trim().split(/\s+/).at(-2))
  return Number.isNaN(limit) ? Infinity : limit
}
