/** What processes use. The memory of a group is counted as if nothing else ran on the machine. */
import { readFileSync } from 'node:fs'

const TICKS_PER_SECOND = 100
const MAPPING = /^[0-9a-f]+-[0-9a-f]+ \S+ \S+ (\S+) (\d+) *(.*)$/

/**
 * Returns the memory of the processes in MB. Pages of files count once for the whole group.
 *
 * The kernel's PSS divides a file's pages among all processes that map it, so other Node processes would lower the
 * result. This function adds up the anonymous pages, and the largest resident part of each mapped file.
 */
export function memoryOf(pids: readonly number[]): number {
  let ownKb = 0
  const files = new Map<string, number>()
  for (const pid of pids) {
    const resident = new Map<string, number>()
    for (const { file, rssKb, anonymousKb } of mappings(pid)) {
      ownKb += file === '' ? rssKb : anonymousKb
      if (file !== '') resident.set(file, (resident.get(file) ?? 0) + rssKb - anonymousKb)
    }
    for (const [file, kb] of resident) files.set(file, Math.max(files.get(file) ?? 0, kb))
  }
  return (ownKb + [...files.values()].reduce((sum, kb) => sum + kb, 0)) / 1024
}

/** Returns the peak resident memory of a process in MB. It exceeds the PSS, because shared pages count in full. */
export function peakRssOf(pid: number): number {
  return Number(/^VmHWM:\s+(\d+)/m.exec(read(`/proc/${pid}/status`))?.[1] ?? 0) / 1024
}

/** Returns the sum of the kernel's PSS values in MB. */
export function pssOf(pids: readonly number[]): number {
  return (
    pids.reduce((sum, pid) => sum + Number(/^Pss: +(\d+)/m.exec(read(`/proc/${pid}/smaps_rollup`))?.[1] ?? 0), 0) / 1024
  )
}

/** Includes exited threads and child processes. */
export function readSpent(pid: number): { cpuSeconds: number; writtenBytes: number } {
  const times = readFileSync(`/proc/${pid}/stat`, 'utf8').replace(/.*\) /s, '').split(' ').slice(11, 15)
  return {
    cpuSeconds: times.reduce((sum, ticks) => sum + Number(ticks), 0) / TICKS_PER_SECOND,
    writtenBytes: Number(/^write_bytes: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))?.[1]),
  }
}

/** Returns the processes whose first six arguments match. */
export function findProcesses(pids: readonly number[], pattern: RegExp): readonly number[] {
  return pids.filter((pid) => pattern.test(read(`/proc/${pid}/cmdline`).split('\0').slice(0, 6).join(' ')))
}

function mappings(
  pid: number,
): readonly { readonly file: string; readonly rssKb: number; readonly anonymousKb: number }[] {
  const found: { file: string; rssKb: number; anonymousKb: number }[] = []
  for (const line of read(`/proc/${pid}/smaps`).split('\n')) {
    const mapping = MAPPING.exec(line)
    if (mapping !== null)
      found.push({
        file: mapping[2] === '0' ? '' : `${mapping[1] ?? ''} ${mapping[2] ?? ''}`,
        rssKb: 0,
        anonymousKb: 0,
      })
    const last = found.at(-1)
    const number = /^(Rss|Anonymous): +(\d+)/.exec(line)
    if (last === undefined || number === null) continue
    if (number[1] === 'Rss') last.rssKb = Number(number[2])
    else last.anonymousKb = Number(number[2])
  }
  return found
}

/** Returns a file's text, or '' if its process has exited. */
function read(file: string): string {
  try {
    return readFileSync(file, 'utf8')
  } catch {
    return ''
  }
}
