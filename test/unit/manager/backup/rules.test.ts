import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { parseSchedule } from '../../../../src/manager/backup/coverage.ts'
import { parseRetention } from '../../../../src/shared/backups/retention-rule.ts'
import { selectKept, withHourly } from '../../../../src/manager/backup/retention.ts'
import { planBackup } from '../../../../src/manager/backup/timing.ts'

const at = (time: string): number => Date.parse(`2027-${time}Z`)
const show = (ms: number): string => new Date(ms).toISOString().slice(5, 16)

function kept(rule: string, times: readonly number[]): readonly string[] {
  return selectKept(
    times.map((timeMs) => ({ timeMs })),
    parseRetention(rule)!,
  ).map(({ timeMs }) => show(timeMs))
}

test('retention keeps the newest backup of each day, week and month', () => {
  const twiceDaily = Array.from({ length: 2 * 69 }, (_, index) => at('01-01T03:00') + index * 12 * 3_600_000)
  assert.deepEqual(kept('last=2,daily=2,weekly=3,monthly=3', twiceDaily), [
    '01-31T15:00',
    '02-28T15:00',
    '03-07T15:00',
    '03-09T15:00',
    '03-10T03:00',
    '03-10T15:00',
  ])
})

test('retention does not count days without a backup', () => {
  assert.equal(kept('daily=3', [at('01-01T03:00'), at('01-02T03:00'), at('12-01T03:00')]).length, 3)
})

test('retention after each backup keeps the same as retention once at the end, and always the newest', async () => {
  const gaps = fc.array(fc.integer({ min: 1, max: 40 * 86_400_000 }), { minLength: 1, maxLength: 60 })
  const rules = fc.subarray(['last=2', 'hourly=3', 'daily=4', 'weekly=2', 'monthly=3', 'yearly=2'], { minLength: 1 })
  await fc.assert(
    fc.property(gaps, rules, (steps, parts) => {
      const rule = parseRetention(parts.join())!
      let timeMs = 0
      const all = steps.map((step) => ({ timeMs: (timeMs += step) }))
      const stepwise = all.reduce<typeof all>((left, backup) => selectKept([...left, backup], rule), [])
      assert.deepEqual(stepwise, selectKept(all, rule))
      assert.equal(stepwise.at(-1), all.at(-1))
    }),
  )
})

test('retention keeps the newest backup of each hour and year', () => {
  const times = [at('01-01T00:10') - 400 * 86_400_000, at('01-01T02:10'), at('01-01T03:10'), at('01-01T03:50')]
  assert.deepEqual(kept('hourly=24', times), [times[0]!, times[1]!, times[3]!].map(show))
  assert.deepEqual(kept('yearly=2', times), [times[0]!, times[3]!].map(show))
})

test("a deployer's backups push out no others, and only the three newest within the rule's time stay", () => {
  const keep = (...extras: readonly boolean[]): readonly number[] =>
    selectKept(
      extras.map((extra, timeMs) => ({ timeMs, extra })),
      parseRetention('last=2')!,
    ).map(({ timeMs }) => timeMs)
  assert.deepEqual(keep(false, false, true, true, true, true), [0, 1, 3, 4, 5])
  assert.deepEqual(keep(false, true, false, true, false), [2, 3, 4])
  assert.deepEqual(keep(true, true), [0, 1])
})

test('hourly backups reach back as many days as the rule did with daily ones', () => {
  const added = withHourly(parseRetention('last=7,hourly=3,weekly=4')!).slice(3)
  assert.deepEqual(
    added.map(({ period, count }) => `${period}=${count}`),
    ['hourly=24', 'daily=7', 'daily=3'],
  )
})

for (const text of [
  '',
  '7',
  'daily=0',
  'daily=-1',
  'dayly=7',
  'daily=7x',
  '1daily=7',
  'last=1,7',
  'constructor=1',
  'last=400,daily=101',
])
  test(`the retention "${text}" is refused`, () => assert.equal(parseRetention(text), undefined))

const failed = (time: string, count: number) => ({ atMs: at(time), count, reason: '' })

for (const [name, schedules, history, due, overdue] of [
  ['is due at the next time after the last one', ['0 3 * * *'], {}, '01-02T03:00', '01-02T09:00'],
  ['is due at its first time if there is none', ['0 3 * * *'], { lastMs: undefined }, '01-01T00:10', '01-01T03:00'],
  ['follows the earliest of several schedules', ['0 3 * * *', '0 * * * *'], {}, '01-01T04:00', '01-01T05:00'],
  ['follows a time zone', ['TZ=Europe/Paris 0 3 * * *'], {}, '01-02T02:00', '01-02T08:00'],
  [
    'is repeated soon after a failure',
    ['0 3 * * *'],
    { failure: failed('01-02T03:00', 1) },
    '01-02T03:02',
    '01-02T09:00',
  ],
  [
    'is repeated every six hours at least',
    ['0 3 * * *'],
    { failure: failed('01-02T03:00', 999) },
    '01-02T09:00',
    '01-02T09:00',
  ],
  [
    'misses no time because of failures',
    ['0 * * * *'],
    { failure: failed('01-01T07:30', 9) },
    '01-01T08:00',
    '01-01T05:00',
  ],
] as const)
  test(`a backup ${name}`, () => {
    const usual = { lastMs: at('01-01T03:01'), firstMs: at('01-01T00:10'), failure: undefined }
    const { dueMs, overdueMs } = planBackup(schedules.map(parseSchedule), { ...usual, ...history })
    assert.deepEqual([show(dueMs), show(overdueMs)], [due, overdue])
  })

test("the newest backup stays, also if it is a deployer's and its date is in the past", () => {
  const backups = [{ timeMs: 5 }, { timeMs: 1, extra: true }]
  assert.deepEqual(selectKept(backups, parseRetention('last=1')!), backups)
})

test('a rule with one unknown period is refused as a whole', () => {
  assert.equal(parseRetention('daily=7,weakly=4'), undefined)
})
