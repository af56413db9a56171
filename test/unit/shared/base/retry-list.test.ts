import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { RetryList } from '../../../../src/shared/base/retry-list.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

test('failed work is reported with its newest error and repeated, and leaves no timer after its success', async () => {
  const clock = new ManualClock()
  const retries = new RetryList({ clock, logger: silentLogger })
  const errors = ['busy', 'full']
  await retries.run('key', {
    describe: (reason) => `cannot work: ${reason}`,
    work() {
      if (errors.length > 0) throw new Error(errors.shift())
    },
  })
  assert.deepEqual(retries.warnings(), ['cannot work: busy'])
  await clock.advance(250)
  assert.deepEqual(retries.warnings(), ['cannot work: full'])
  await clock.advance(500)
  assert.deepEqual(retries.warnings(), [])
  assert.equal(clock.pending, 0)
})
