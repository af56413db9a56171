/** When a reconcile loop runs again. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Faults } from '../../../../src/shared/base/faults.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { ReconcileLoop } from '../../../../src/shared/base/reconcile-loop.ts'
import { createFaults } from '../../../kit/basics.ts'
import { expectFaults } from '../../../kit/expected-faults.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

function loopOf(round: (count: number) => Promise<void>) {
  const clock = new ManualClock()
  const rounds = { count: 0 }
  const loop = new ReconcileLoop(
    { clock, logger: silentLogger, faults: createFaults() },
    { part: 'loop', failed: 'failed', round: () => round((rounds.count += 1)) },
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

test('a bug in a round is a fault until a round ends without it, and other errors are none', async () => {
  using _ = expectFaults()
  const manual = new ManualClock()
  const faults = new Faults({ clock: manual, logger: silentLogger })
  const components = { clock: manual, logger: silentLogger, faults }
  const errors = [new Error('no space'), new TypeError('broken'), new TypeError('broken')]
  const round = async (): Promise<void> => {
    const error = errors.shift()
    if (error) throw error
  }
  const loop = new ReconcileLoop(components, { part: 'loop', failed: 'failed', round })
  const listAfter = async (delayMs: number): Promise<string[]> => {
    await manual.advance(delayMs)
    return faults.list().map(({ part, error }) => `${part}: ${error}`)
  }
  loop.kick()
  assert.deepEqual(await listAfter(0), [])
  assert.deepEqual(await listAfter(1_000), ['loop: TypeError: broken'])
  assert.deepEqual(await listAfter(6_000), [])
  await loop.stop()
})
