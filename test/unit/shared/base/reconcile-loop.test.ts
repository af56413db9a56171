/** When a reconcile loop runs again. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { ReconcileLoop } from '../../../../src/shared/base/reconcile-loop.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

function loopOf(round: (count: number) => Promise<void>) {
  const clock = new ManualClock()
  const rounds = { count: 0 }
  const loop = new ReconcileLoop(
    { clock, logger: silentLogger },
    { failed: 'failed', round: () => round((rounds.count += 1)) },
  )
  return { clock, rounds, loop }
}

test('a reconcile loop runs periodically without notifications', async () => {
  const { clock, rounds, loop } = loopOf(() => Promise.resolve())
  loop.kick()
  await clock.advance(60_000)
  assert.equal(rounds.count, 13)
  await loop.stop()
  loop.kick()
  await clock.advance(60_000)
  assert.equal(rounds.count, 13)
})

test('a reconcile loop changes during a round cause one more round', async () => {
  const { promise, resolve } = Promise.withResolvers<undefined>()
  const { clock, rounds, loop } = loopOf(() => promise)
  for (let times = 0; times < 5; times += 1) loop.kick()
  assert.equal(rounds.count, 1)
  resolve(undefined)
  await clock.advance(100)
  assert.equal(rounds.count, 2)
  await loop.stop()
})

test('a reconcile loop backs off after errors, and runs immediately after a change', async () => {
  let isBroken = true
  const { clock, rounds, loop } = loopOf(() => (isBroken ? Promise.reject(new Error('disk full')) : Promise.resolve()))
  loop.kick()
  await clock.advance(600_000)
  assert.ok(rounds.count > 10 && rounds.count < 30, `${String(rounds.count)} rounds in ten minutes`)
  assert.equal(loop.failure, 'disk full')
  isBroken = false
  loop.kick()
  await clock.advance(100)
  assert.equal(loop.failure, '')
  await loop.stop()
})
