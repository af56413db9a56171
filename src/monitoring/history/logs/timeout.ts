/** Interrupts a regular expression that backtracks for too long. */
import { createContext, Script } from 'node:vm'
import { deadlineExceeded } from '../../../shared/base/errors.ts'

/** A reasonable pattern needs milliseconds for a block. The rest is for a busy machine. */
const TIMEOUT_MS = 5_000

const script = new Script('work()')
const context = createContext({})

/** @throws deadline-exceeded `pattern-too-slow` */
export function withTimeout<T>(work: () => T): T {
  context['work'] = work
  try {
    return script.runInContext(context, { timeout: TIMEOUT_MS }) as T
  } catch (error) {
    // The error belongs to the other context, so it is no instance of our `Error`.
    if ((error as { code?: unknown }).code !== 'ERR_SCRIPT_EXECUTION_TIMEOUT') throw error
    throw deadlineExceeded('pattern-too-slow', 'the pattern is too slow; avoid nested repetitions such as (a+)+')
  }
}
