import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AlertTarget, type AlertSubscription } from '../../../../proto/gen/objects.ts'
import { EMPTY_LEDGER, listDueMessages, mergeLedgers, observe } from '../../../../src/monitoring/alerts/ledger.ts'
import type { Alert, ProblemDurations } from '../../../../src/monitoring/alerts/ledger.ts'
import type { Problem } from '../../../../src/shared/api-types/status.ts'

const TARGET = AlertTarget.create({ id: 't', name: 'hook' })
const PROBLEM = { ID: 'p', Severity: 'warning', Subject: { Type: 'node' } } as Problem
const ALERT: Alert = { id: 'a', problem: PROBLEM, startedMs: 1, endedMs: 0, sent: [] }
const PLAIN = { isHidden: () => false, stacksOf: () => [] }

/**
 * Plays one round of 15 s for each character, and returns the messages as `round:id:state`. `w` is a warning, `C` is
 * critical, `.` is no problem, `?` is hidden by another problem, and `!` is a warning after a restart.
 */
function play(rounds: string): readonly string[] {
  let alerts: readonly Alert[] = []
  let durations: ProblemDurations = new Map()
  return [...rounds].flatMap((mark, round) => {
    ;({ alerts, durations } = observe(alerts, mark === '!' ? new Map() : durations, {
      problems: '.?'.includes(mark) ? [] : [{ ...PROBLEM, Severity: mark === 'C' ? 'critical' : 'warning' }],
      isHidden: () => mark === '?',
      stacksOf: () => [],
      elapsedMs: 15_000,
      nowMs: 1e9 + round * 15_000,
      delayMs: 60_000,
      createId: () => `a${alerts.length}`,
    }))
    const due = listDueMessages(alerts, TARGET)
    const sent = due.map(({ alert, key }) => ({ ...alert, sent: [key] }))
    alerts = mergeLedgers({ ...EMPTY_LEDGER, alerts }, { ...EMPTY_LEDGER, alerts: sent }, 1e9).alerts
    return due.map(({ alert, state }) => `${round}:${alert.id}:${state}`)
  })
}

const PLAYS: Readonly<Record<string, readonly [string, ...string[]]>> = {
  'a short problem sends no alert': ['www......www......'],
  'a lasting problem sends one alert and one recovery': ['wwwwwwww......', '4:a0:firing', '11:a0:resolved'],
  'a problem that flickers sends one alert': ['w.w.w.w.w.w.w.w.w.', '8:a0:firing'],
  'a warning that becomes critical is sent again, once': ['wwwwwCwCw', '4:a0:firing', '5:a0:firing'],
  'an alert stays open while another problem hides its own': ['wwwww?????????w', '4:a0:firing'],
  'a restart does not repeat an alert': ['wwwww!wwwwwww', '4:a0:firing'],
  'a problem that returns must be gone four times as long': [
    `wwwww....wwwww${'.'.repeat(16)}`,
    ...['4:a0:firing', '8:a0:resolved', '13:a1:firing', '29:a1:resolved'],
  ],
}

for (const [name, [rounds, ...expected]] of Object.entries(PLAYS))
  test(name, () => assert.deepEqual(play(rounds), expected))

test('the first alert takes along the problems that began a little later, but not new ones', () => {
  const problems = ['first', 'later', 'new'].map((ID) => ({ ...PROBLEM, ID }))
  const begun = (...seconds: number[]): readonly string[] => {
    const seen = new Map(problems.map(({ ID }, at) => [ID, { presentMs: (seconds[at] ?? 0) * 1_000, absentMs: 0 }]))
    const observation = { ...PLAIN, elapsedMs: 0, nowMs: 1e9, delayMs: 60_000, createId: () => 'a' }
    return observe([], seen, { ...observation, problems }).alerts.map(({ problem }) => problem.ID)
  }
  assert.deepEqual([begun(55, 40, 10), begun(60, 45, 15)], [[], ['first', 'later']])
})

test('a problem that comes and goes for a day sends few alerts', () => {
  assert.ok(play(`${'w'.repeat(8)}${'.'.repeat(8)}`.repeat(360)).length <= 3)
})

test('many problems of one stack send few alerts, and silence neither other stacks nor a node', () => {
  const problem = (ID: string, Type: string, Stack = '') =>
    ({ ID, Severity: 'critical', Subject: { Type }, Stack }) as Problem
  const many = (stack: string) => Array.from({ length: 600 }, (_, at) => problem(`${stack}${at}`, 'service', stack))
  const observation = { ...PLAIN, elapsedMs: 1, nowMs: 1, delayMs: 1, createId: () => 'a' }
  const observeTwice = (before: readonly Alert[], problems: readonly Problem[]): readonly Alert[] => {
    const { durations } = observe(before, new Map(), { ...observation, problems })
    return observe(before, durations, { ...observation, problems }).alerts
  }
  const flood = [...many('shop'), ...many('')]
  const alerts = observeTwice([], flood)
  assert.equal(alerts.filter((alert) => alert.problem.Stack === 'shop').length, 10)
  const problems = [...flood, problem('bank', 'service', 'bank'), problem('down', 'node')]
  const added = observeTwice(alerts, problems).slice(alerts.length)
  assert.deepEqual(
    added.map((alert) => alert.problem.ID),
    ['bank', 'down'],
  )
})

test('a target that was unreachable gets the alert before its recovery, and a later target gets neither', () => {
  const ended = [{ ...ALERT, endedMs: 5 }]
  const states = (createdAtMs: number) => listDueMessages(ended, { ...TARGET, createdAtMs }).map(({ state }) => state)
  assert.deepEqual([states(0), states(9)], [['firing', 'resolved'], []])
})

test('two ledgers of alerts merge to the same result in both orders, and lose nothing', () => {
  const left = { alerts: [{ ...ALERT, sent: ['x'] }], attempts: { t: { atMs: 1, error: 'refused' } } }
  const right = { alerts: [{ ...ALERT, endedMs: 7, sent: ['y'] }], attempts: { t: { atMs: 2, error: '' } } }
  const expected = { alerts: [{ ...ALERT, endedMs: 7, sent: ['x', 'y'] }], attempts: right.attempts }
  assert.deepEqual([mergeLedgers(left, right, 9), mergeLedgers(right, left, 9)], [expected, expected])
})

const subscribe = (subscription: Partial<AlertSubscription>, subscribedAtMs?: number): AlertTarget =>
  AlertTarget.create({ ...TARGET, subscription: { severity: 'warning', ...subscription }, subscribedAtMs })
const listStates = (alert: Alert, target: AlertTarget): readonly string[] =>
  listDueMessages([alert], target).map(({ state }) => state)

test('a target gets only the alerts of its stacks and its severity', () => {
  const gets = (subscription: Partial<AlertSubscription>, Severity: Problem['Severity'], ...stacks: string[]) =>
    listStates({ ...ALERT, problem: { ...PROBLEM, Severity }, stacks }, subscribe(subscription)).length > 0
  const pager = { stacks: ['blog', 'shop'], severity: 'critical' }
  assert.ok(gets(pager, 'critical', 'shop', 'staging'))
  assert.ok(gets(pager, 'critical', '*'))
  assert.ok(gets({ stacks: ['shop'] }, 'warning', 'shop'))
  assert.ok(gets({ severity: 'critical' }, 'critical'))
  assert.ok(!gets(pager, 'critical', 'staging'))
  assert.ok(!gets(pager, 'critical'))
  assert.ok(!gets(pager, 'warning', 'shop'))
  assert.ok(!gets({ severity: 'none', releases: true }, 'critical', '*'))
})

test('a target of critical problems hears of a failed backup of its stacks', () => {
  const alert = { ...ALERT, problem: { ...PROBLEM, Kind: 'backup', Severity: 'warning' }, stacks: ['shop'] } as const
  assert.deepEqual(listStates(alert, subscribe({ stacks: ['shop'], severity: 'critical' })), ['firing'])
  assert.deepEqual(listStates(alert, subscribe({ stacks: ['blog'], severity: 'critical' })), [])
})

test('an alert remembers the stacks that have left its node before it began, and those that arrive later', () => {
  let state = { alerts: [] as readonly Alert[], durations: new Map() as ProblemDurations }
  const seen = [['shop'], [], [], ['blog'], []].map((stacks) => {
    const observation = { ...PLAIN, elapsedMs: 1, nowMs: 9, delayMs: 2, createId: () => 'a', stacksOf: () => stacks }
    state = observe(state.alerts, state.durations, { ...observation, problems: [PROBLEM] })
    return state.alerts[0]?.stacks
  })
  assert.deepEqual(seen, [undefined, undefined, ['shop'], ['blog', 'shop'], ['blog', 'shop']])
  const stale = { ...EMPTY_LEDGER, alerts: [{ ...ALERT, stacks: ['bank'] }] }
  const [merged] = mergeLedgers({ ...EMPTY_LEDGER, ...state }, stale, 9).alerts
  assert.deepEqual(merged?.stacks, ['bank', 'blog', 'shop'])
})

test('the recovery reaches exactly the targets that got the alert, whatever they have subscribed to since', () => {
  const ended = { ...ALERT, stacks: ['shop'], endedMs: 5 }
  const told = { ...ended, sent: ['t/warning'] }
  assert.deepEqual(listStates(told, subscribe({ stacks: ['blog'], severity: 'critical' }, 3)), ['resolved'])
  assert.deepEqual(listStates(ended, subscribe({ stacks: ['blog'] })), [])
  assert.deepEqual(listStates(ended, subscribe({ stacks: ['shop'] }, 9)), [])
  // The end of an alert is dated back to when its problem was last seen.
  assert.deepEqual(listStates(told, { ...TARGET, createdAtMs: 9 }), ['resolved'])
})
