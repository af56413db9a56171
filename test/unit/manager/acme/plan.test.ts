import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AcmeAccount, AcmeCertificate, AcmeFailure, AcmeSettings } from '../../../../proto/gen/objects.ts'
import { parseRetryAfterMs } from '../../../../src/shared/base/retry-after.ts'
import {
  chargeOrder,
  countFailure,
  MAX_RUNNING_STEPS,
  planCertificates,
  retryAtMs,
  type PlanInput,
} from '../../../../src/manager/acme/plan.ts'

const HOUR_MS = 3_600_000
const NOW_MS = 1_000 * HOUR_MS
const settings = AcmeSettings.create({ directoryUrl: 'https://ca' })
const account = AcmeAccount.create({ id: 'https://ca', url: 'https://ca/1' })

const toDesired = (domains: readonly string[], trusted = true): PlanInput['desired'] =>
  new Map(domains.map((domain) => [domain, { from: 'authority', challenge: 'http-01', trusted }]))
const stored = (fields: Parameters<typeof AcmeCertificate.create>[0]): PlanInput['certificates'] =>
  new Map([['a.org', AcmeCertificate.create({ id: 'a.org', ...fields })]])
const plan = (change: Partial<PlanInput>): ReturnType<typeof planCertificates> =>
  planCertificates({
    settings,
    account,
    desired: toDesired(['a.org']),
    certificates: new Map(),
    running: [],
    nowMs: NOW_MS,
    dateMs: NOW_MS,
    ...change,
  })

const issued = { accountId: account.id, notBeforeMs: NOW_MS, notAfterMs: NOW_MS + 90 * HOUR_MS, receivedAtMs: NOW_MS }
const none = toDesired([])
const CASES: readonly (readonly [string, Partial<PlanInput>, string])[] = [
  ['the authority is not contacted before a name needs it', { account: undefined, desired: none }, ''],
  [
    'a clock that is ahead deletes no unused certificate',
    { certificates: stored({ issued }), desired: none, dateMs: 9 * NOW_MS, earliestDateMs: NOW_MS },
    '',
  ],
  ['a new email address is sent to the authority', { settings: { ...settings, email: 'a@a.org' } }, 'register'],
  [
    'a certificate of another authority is replaced',
    { certificates: stored({ issued: { ...issued, accountId: 'old' } }) },
    'order',
  ],
  ['an order at another authority is abandoned', { certificates: stored({ order: { accountId: 'old' } }) }, 'abandon'],
  [
    'the Retry-After of another authority does not count',
    { certificates: stored({ failure: { accountId: 'old', atMs: NOW_MS, retryAfterMs: HOUR_MS } }) },
    'order',
  ],
  [
    'an order without a route is abandoned',
    { desired: none, certificates: stored({ order: { accountId: account.id } }) },
    'abandon',
  ],
  [
    'a certificate without a route is not renewed',
    { desired: none, certificates: stored({ issued }), dateMs: issued.notAfterMs - 1 },
    '',
  ],
  [
    'a certificate without a route is removed when it expires',
    { desired: none, certificates: stored({ issued }), dateMs: issued.notAfterMs },
    'forget',
  ],
  ['a name and its wildcard are not ordered concurrently', { desired: toDesired(['a.org', '*.a.org']) }, 'order'],
]
for (const [name, change, expected] of CASES) {
  test(name, () =>
    assert.equal(
      plan(change)
        .steps.map(({ kind }) => kind)
        .join(),
      expected,
    ),
  )
}

test('running steps count towards the limit', () => {
  const desired = toDesired('abcdefgh'.split(''))
  const { steps } = plan({ desired })
  assert.equal(steps.length, MAX_RUNNING_STEPS)
  assert.deepEqual(plan({ desired, running: steps.slice(1) }).steps, steps.slice(0, 1))
})

test('a worker cannot use up the orders, and nobody exceeds 300 in a burst', () => {
  let charged = account
  const drain = (trusted: boolean): number => {
    let orders = 0
    for (; plan({ account: charged, desired: toDesired(['a.org'], trusted) }).steps.length > 0; orders += 1)
      charged = chargeOrder(charged, NOW_MS)
    return orders
  }
  assert.deepEqual([drain(false), drain(true)], [51, 200])
  assert.equal(plan({ account: charged }).wakeInMs, 36_000)
})

test('a refused name is tried four times in the first hour, and later every six hours', () => {
  let failure: AcmeFailure | undefined
  const minutes = Array.from({ length: 8 }, () => {
    failure = countFailure(
      failure,
      AcmeFailure.create({ accountId: account.id, refused: true, atMs: retryAtMs(failure, settings) }),
    )
    return failure.atMs / 60_000
  })
  assert.deepEqual(minutes, [0, 1, 5, 21, 85, 341, 701, 1061])
  assert.equal(retryAtMs(failure, { ...settings, revision: 1 }), failure?.atMs)
})

test('Retry-After is read as seconds or as a date, and limited to a week', () => {
  const date = 'Fri, 01 Jan 2027 00:00:00 GMT'
  const values = ['5', 'Fri, 01 Jan 2027 01:00:00 GMT', 'Thu, 01 Jan 2026 00:00:00 GMT', 'soon', '9'.repeat(400)]
  assert.deepEqual(
    values.map((value) => parseRetryAfterMs({ date, 'retry-after': value }, 0)),
    [5_000, HOUR_MS, 0, 0, 168 * HOUR_MS],
  )
})
