import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decideRestart, startsWithDaemon } from '../../../../src/runtime/container/restart-policy.ts'

const base = {
  policy: { name: 'always', maximumRetryCount: 0 },
  exitCode: 1,
  stoppedByUser: false,
  restartCount: 0,
  ranMs: 5,
  lastDelayMs: 0,
}

const TABLE: readonly (readonly [string, Partial<typeof base>, boolean])[] = [
  ['always restarts, whatever the exit code', { exitCode: 0 }, true],
  ['unless-stopped restarts', { policy: { name: 'unless-stopped', maximumRetryCount: 0 } }, true],
  ['nothing restarts what a user stopped', { stoppedByUser: true }, false],
  ['no never restarts', { policy: { name: 'no', maximumRetryCount: 0 } }, false],
  ['on-failure restarts a failure', { policy: { name: 'on-failure', maximumRetryCount: 0 } }, true],
  ['on-failure leaves a success', { policy: { name: 'on-failure', maximumRetryCount: 0 }, exitCode: 0 }, false],
  [
    'on-failure restarts while the count lasts',
    { policy: { name: 'on-failure', maximumRetryCount: 2 }, restartCount: 1 },
    true,
  ],
  [
    'on-failure gives up at its count',
    { policy: { name: 'on-failure', maximumRetryCount: 2 }, restartCount: 2 },
    false,
  ],
]

for (const [name, change, restart] of TABLE)
  test(name, () => assert.equal(decideRestart({ ...base, ...change }).restart, restart))

test('the wait doubles from 100 ms to a minute, and begins again after a good run', () => {
  const delays: number[] = []
  let lastDelayMs = 0
  for (let turn = 0; turn < 12; turn += 1) {
    const decision = decideRestart({ ...base, lastDelayMs })
    assert.ok(decision.restart)
    lastDelayMs = decision.delayMs
    delays.push(lastDelayMs)
  }
  assert.deepEqual(delays.slice(0, 4), [100, 200, 400, 800])
  assert.equal(delays.at(-1), 60_000)
  assert.deepEqual(decideRestart({ ...base, lastDelayMs: 60_000, ranMs: 10_000 }), { restart: true, delayMs: 100 })
})

test('the daemon starts containers that were not stopped, and those with the policy always', () => {
  assert.equal(startsWithDaemon('always', true, 0), true)
  assert.equal(startsWithDaemon('unless-stopped', true, 0), false)
  assert.equal(startsWithDaemon('unless-stopped', false, 0), true)
  assert.equal(startsWithDaemon('on-failure', false, 1), true)
  assert.equal(startsWithDaemon('on-failure', false, 0), false)
  assert.equal(startsWithDaemon('no', false, 1), false)
})
