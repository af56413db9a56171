/** A reporter that prints one word for each failure: `time-out` or `wrong`. scripts/test.sh reads them. */
import type { TestEvent } from 'node:test/reporters'
import { TIMED_OUT } from './time-out.ts'

/** These repeat the failure of another test. */
const CONSEQUENCES: readonly unknown[] = ['subtestsFailed', 'cancelledByParent']

export default async function* failureReporter(source: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  for await (const event of source) {
    if (event.type !== 'test:fail') continue
    const { failureType, cause } = event.data.details.error as { failureType?: string; cause?: { code?: unknown } }
    if (CONSEQUENCES.includes(failureType)) continue
    yield failureType === 'testTimeoutFailure' || cause?.code === TIMED_OUT ? 'time-out\n' : 'wrong\n'
  }
}
