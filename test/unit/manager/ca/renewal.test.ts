import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { createRequest, createRoot, rootSigner } from '../../../../src/manager/ca/authority.ts'
import { checkValidAt, RenewalLoop, renewalDelayMs } from '../../../../src/manager/ca/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const DAY_MS = 24 * 3_600_000
const NOW_MS = Date.UTC(2026, 0, 1)

test('renewal is due between 50% and 80% of the validity', () => {
  const life = { fromMs: 0, toMs: 1_000 }
  assert.equal(renewalDelayMs(life, 0, 0), 500)
  assert.equal(renewalDelayMs(life, 0, 1), 800)
  assert.equal(renewalDelayMs(life, 600, 0), 0, 'one that is overdue is due immediately')
})

async function certificate(lifeMs: number): Promise<string> {
  const signer = await rootSigner(
    { random: systemRandom, nowMs: () => NOW_MS },
    await createRoot({ random: systemRandom }, NOW_MS),
  )
  return signer.sign((await createRequest()).csrPem, { nodeId: 'n', role: 'worker', clusterId: 'c' }, lifeMs)
}

describe('the renewal loop', () => {
  const loopOf = (pem: string, clock: ManualClock, renew: () => Promise<void>): RenewalLoop =>
    new RenewalLoop({ clock, random: seededRandom(1), logger: silentLogger, certificatePem: () => pem, renew })

  test('the renewal loop renews a 90-day certificate although the delay exceeds the timer limit', async () => {
    const clock = new ManualClock(NOW_MS)
    let renewals = 0
    const loop = loopOf(await certificate(90 * DAY_MS), clock, async () => {
      renewals += 1
      await loop.stop()
    })
    loop.start()
    await clock.advance(44 * DAY_MS)
    assert.equal(renewals, 0)
    await clock.advance(30 * DAY_MS)
    assert.equal(renewals, 1)
  })

  test('the renewal loop retries with backoff while the managers do not respond', async () => {
    const clock = new ManualClock(NOW_MS)
    const atMs: number[] = []
    const loop = loopOf(await certificate(90 * DAY_MS), clock, async () => {
      atMs.push(clock.monotonicMs() - NOW_MS)
      throw new Error('nobody responds')
    })
    loop.start()
    loop.renewNow()
    await clock.advance(40_000)
    assert.deepEqual(atMs, [0, 5_000, 15_000, 35_000])
    await loop.stop()
    await clock.advance(DAY_MS)
    assert.equal(atMs.length, 4, 'a stopped loop renews nothing')
  })

  test('a request during a renewal causes another renewal', async () => {
    const clock = new ManualClock(NOW_MS)
    const waiting: (() => void)[] = []
    let renewals = 0
    const loop = loopOf(await certificate(90 * DAY_MS), clock, () => {
      renewals += 1
      return new Promise((resolve) => waiting.push(resolve))
    })
    loop.start()
    loop.renewNow()
    loop.renewNow()
    loop.renewNow()
    assert.equal(renewals, 1)
    waiting.shift()?.()
    await clock.advance(0)
    assert.equal(renewals, 2)
    waiting.shift()?.()
    await loop.stop()
  })
})

test('a certificate from a leader whose clock is days off is refused', async () => {
  const pem = await certificate(DAY_MS)
  checkValidAt(pem, NOW_MS)
  for (const days of [-2, 2]) assert.throws(() => checkValidAt(pem, NOW_MS + days * DAY_MS), { code: 'clock-is-off' })
})

test('a root that such a leader creates is valid for the other nodes', async () => {
  checkValidAt((await createRoot({ random: systemRandom }, NOW_MS + 400 * DAY_MS)).certificatePem, NOW_MS)
})
