/** Parses the signals of the Engine API. */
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
