/** Parses the signals of the Engine API, and checks whether a process would receive one. */
import { readFileSync } from 'node:fs'
import { constants } from 'node:os'
import { invalidArgument } from '../../shared/base/errors.ts'

const REAL_TIME_MIN = 34
const REAL_TIME_MAX = 64

/**
 * Accepts `SIGKILL`, `kill`, `9` and `RTMIN+3`.
 *
 * @throws invalid-argument `bad-signal`
 */
export function signalNumber(text: string): number {
  const bare = text.trim().toUpperCase().replace(/^SIG/, '')
  if (/^\d+$/.test(text)) {
    const number = Number(bare)
    if (number >= 1 && number <= REAL_TIME_MAX) return number
  }
  const named = (constants.signals as Readonly<Record<string, number>>)[`SIG${bare}`]
  if (named !== undefined) return named
  const realTime = /^RT(MIN|MAX)(?:([+-])(\d+))?$/.exec(bare)
  if (realTime) {
    const offset = Number(realTime[3] ?? 0) * (realTime[2] === '-' ? -1 : 1)
    const number = (realTime[1] === 'MIN' ? REAL_TIME_MIN : REAL_TIME_MAX) + offset
    if (number >= REAL_TIME_MIN && number <= REAL_TIME_MAX) return number
  }
  throw invalidArgument('bad-signal', `invalid signal: ${text}`)
}

/** The kernel always delivers these. */
const FORCED: readonly number[] = [constants.signals.SIGKILL, constants.signals.SIGSTOP]

/**
 * Returns true when the kernel would drop the signal. The first process of a PID namespace receives only signals that
 * it handles or blocks (pid_namespaces(7)). Programs install their handlers shortly after their start.
 */
export function wouldDropSignal(pid: number, signal: number): boolean {
  if (FORCED.includes(signal)) return false
  let status: string
  try {
    status = readFileSync(`/proc/${pid}/status`, 'utf8')
  } catch {
    return false
  }
  if (!/^NSpid:.*\t1$/m.test(status)) return false
  const has = (field: string): boolean => {
    const mask = BigInt(`0x${new RegExp(`^${field}:\\s*([0-9a-f]+)$`, 'm').exec(status)?.[1] ?? '0'}`)
    return ((mask >> BigInt(signal - 1)) & 1n) === 1n
  }
  return !has('SigCgt') && !has('SigBlk')
}
