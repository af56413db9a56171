/** A reporter that prints one word for each failure: `time-out` or `wrong`. scripts/test.sh reads them. */
import { setMaxListeners } from 'node:events'
import type { TestEvent } from 'node:test/reporters'
import { isTimeOut } from './time-out.ts'

// With a third reporter, the runner's own stream exceeds the default, and each run would print a warning.
setMaxListeners(20)

/** These repeat the failure of another test. */
const CONSEQUENCES: readonly unknown[] = ['subtestsFailed', 'cancelledByParent']

export default async function* failureReporter(source: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  for await (const event of source) {
    if (event.type !== 'test:fail') continue
    const { failureType, cause } = event.data.details.error as { failureType?: string; cause?: unknown }
    if (CONSEQUENCES.includes(failureType)) continue
    yield failureType === 'testTimeoutFailure' || isTimeOut(cause) ? 'time-out\n' : 'wrong\n'
  }
}
