import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Faults } from '../../../../src/shared/base/faults.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { RetryList } from '../../../../src/shared/base/retry-list.ts'
import { createFaults } from '../../../kit/basics.ts'
import { expectFaults } from '../../../kit/expected-faults.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

test('failed work is reported with its newest error and repeated, and leaves no timer after its success', async () => {
  const clock = new ManualClock()
  const retries = new RetryList({ clock, logger: silentLogger, faults: createFaults() }, 'engine')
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

test('work that fails because of a bug is a fault instead of a warning, until all such work has ended', async () => {
  using _ = expectFaults()
  const manual = new ManualClock()
  const faults = new Faults({ clock: manual, logger: silentLogger })
  const components = { clock: manual, logger: silentLogger, faults }
  const retries = new RetryList(components, 'engine')
  const failing = { describe: (reason: string) => reason, work: () => assert.fail('broken') }
  await retries.run('first', failing)
  await retries.run('second', failing)
  await retries.run('corrupt', { ...failing, readsRecord: true })
  assert.deepEqual(retries.warnings(), ['broken'])
  retries.delete('first')
  assert.equal(faults.list().length, 1)
  await retries.run('second', { ...failing, work: () => undefined })
  assert.deepEqual(faults.list(), [])
  retries.stop()
})
