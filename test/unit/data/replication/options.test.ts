import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseOptions } from '../../../../src/shared/replication/index.ts'

test('a replicated volume without options has two replicas, and fails over after 30 s', () => {
  const defaults = { copies: 2, everyMs: 5_000, automatic: true, waitMs: 30_000, maxLagMs: 300_000, sizeBytes: 0 }
  assert.deepEqual(parseOptions({}), defaults)
})

test('the default max-lag of a replicated volume grows with a long period', () => {
  assert.equal(parseOptions({ every: '1h' }).maxLagMs, 3 * 3_600_000)
})

const REFUSED: readonly (readonly [Record<string, string>, RegExp])[] = [
  [{ copies: '0' }, /copies=0: it must be a number from 1 to 5/],
  [{ copies: '2.5' }, /copies=2.5/],
  [{ every: '5' }, /every=5: it must be a duration from 1s to 24h/],
  [{ wait: '1s' }, /wait=1s: it must be a duration from 5s/],
  [{ every: '1m', 'max-lag': '2m' }, /max-lag=2m: it must be a duration from 180s/],
  [{ failover: 'yes' }, /auto or manual/],
  [{ size: 'large' }, /a size such as 10G/],
  [{ replicas: '2' }, /no option "replicas": its options are copies, every/],
]

for (const [options, message] of REFUSED)
  test(`a replicated volume refuses the options ${JSON.stringify(options)}, and names what is allowed`, () => {
    assert.throws(() => parseOptions(options), { code: 'bad-volume-option', message })
  })
