/**
 * Identifies a process across restarts of the daemon. A pid alone is not enough, because the kernel reuses pids.
 *
 * Each function that looks at a process throws unavailable `process-unreadable` if it cannot, for example without free
 * file descriptors. That must never count as an end: a second database server would start beside the first.
 */
import { readFileSync } from 'node:fs'
import { messageOf, systemErrorCode, unavailable } from './errors.ts'

export interface ProcessIdentity {
  readonly pid: number
  /** Start time in clock ticks after boot (field 22 of /proc/pid/stat). */
  readonly startTicks: number
  readonly bootId: string
}

let bootId: string | undefined

/** Returns an id that changes with each start of the machine. */
export function currentBootId(): string {
  bootId ??= readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim()
  return bootId
}

/**
 * Returns a process's identity, or undefined when the process does not exist or has ended.
 *
 * @throws unavailable `process-unreadable` if the state of the process cannot be read
 */
export function identify(pid: number): ProcessIdentity | undefined {
  const stat = readStat(pid)
  if (stat === undefined || stat.hasEnded) return undefined
  return { pid, startTicks: stat.startTicks, bootId: currentBootId() }
}

/** @throws unavailable `process-unreadable` if the state of the process cannot be read */
export function isAlive(identity: ProcessIdentity): boolean {
  const now = identify(identity.pid)
  return now !== undefined && now.startTicks === identity.startTicks && now.bootId === identity.bootId
}

/**
 * Returns whether the process's first thread computes, or waits for a CPU or a disk.
 *
 * @throws unavailable `process-unreadable` if the state of the process cannot be read
 */
export function isBusy({ pid }: ProcessIdentity): boolean {
  return ['R', 'D'].includes(readStat(pid)?.state ?? '')
}

/**
 * Returns whether the process's first thread computes, or waits for a CPU.
 *
 * @throws unavailable `process-unreadable` if the state of the process cannot be read
 */
export function isComputing({ pid }: ProcessIdentity): boolean {
  return readStat(pid)?.state === 'R'
}

/**
 * Sends a signal to the process. Does nothing if the process has exited, even if another process now has its pid.
 *
 * @throws unavailable `process-unreadable` if the state of the process cannot be read
 */
export function signalProcess(identity: ProcessIdentity, signal: NodeJS.Signals): void {
  if (!isAlive(identity)) return
  try {
    process.kill(identity.pid, signal)
  } catch (error) {
    // The process exited after the check.
    if (systemErrorCode(error) !== 'ESRCH') throw error
  }
}

interface ProcessStat {
  readonly hasEnded: boolean
  /** The letter of proc_pid_stat(5). */
  readonly state: string | undefined
  readonly startTicks: number
}

function readStat(pid: number): ProcessStat | undefined {
  let text: string
  try {
    text = readFileSync(`/proc/${pid}/stat`, 'utf8')
  } catch (cause) {
    const code = systemErrorCode(cause)
    if (code === 'ENOENT' || code === 'ESRCH') return undefined
    throw unavailable('process-unreadable', `cannot tell whether process ${pid} runs: ${messageOf(cause)}`, { cause })
  }
  // The program's name in parentheses may itself contain spaces and parentheses.
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ')
  // The state describes the first thread, which may end while others continue.
  const hasEnded = (fields[0] === 'Z' || fields[0] === 'X') && Number(fields[17]) <= 1
  return { hasEnded, state: fields[0], startTicks: Number(fields[19]) }
}
