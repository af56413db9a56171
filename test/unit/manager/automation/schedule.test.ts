import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RestartCondition, TaskState } from '../../../../proto/gen/objects.ts'
import { parsePolicies } from '../../../../src/shared/automation/policy.ts'
import { TASK } from '../../../../src/shared/service-spec/task.ts'
import { image, JOB, Leader, replicated, specOf, withImage } from './leader.ts'

const DAY_MS = 86_400_000
/** The leader's clock starts ten seconds before. */
const NIGHTLY = { 'essaim.schedule': '0 3 * * *' }
const OFTEN = { 'essaim.schedule': '*/10 * * * * *' }
const CRONJOB = { 'swarm.cronjob.enable': 'true', 'swarm.cronjob.schedule': '0/10 * * * * *' }
const ONCE = { restart: { condition: RestartCondition.NONE } }

/** Returns the number of tasks that run after some seconds, and lets them complete. */
async function completed(leader: Leader, seconds: number): Promise<number> {
  await leader.pass(seconds)
  const { length } = leader.running
  await leader.finish()
  return length
}

test('a job runs at its time and with --force, but not when it is created, updated or rolled back', async () => {
  const leader = await Leader.with(NIGHTLY, JOB)
  assert.equal(await completed(leader, 8), 0)
  assert.equal(await completed(leader, 2), 1)
  await leader.update(specOf(NIGHTLY, { ...JOB, ...withImage(image('2')) }))
  await leader.update()
  await leader.elect()
  assert.equal(await completed(leader, 5), 0)
  await leader.update(specOf(NIGHTLY, { ...JOB, task: { forceUpdate: 1 } }))
  assert.equal(await completed(leader, 2), 1)
  assert.equal(leader.service.schedule?.nextRunMs, Date.parse('2026-03-02T03:00Z'))
  await leader.update(specOf(OFTEN, JOB))
  assert.equal(await completed(leader, 10), 1)
})

test('after an outage of a week, the job runs once', async () => {
  const leader = await Leader.with(NIGHTLY, JOB)
  await leader.elect(7.5 * DAY_MS)
  assert.deepEqual([await completed(leader, 2), await completed(leader, 20)], [1, 0])
})

test('a clock that moves backwards repeats no run, and one that was a year ahead does not stop the schedule', async () => {
  const leader = await Leader.with(NIGHTLY, JOB)
  assert.equal(await completed(leader, 11), 1)
  leader.clock.aheadMs = -10_000
  assert.equal(await completed(leader, 20), 0)
  leader.clock.aheadMs = 365 * DAY_MS
  assert.equal(await completed(leader, 2), 1)
  leader.clock.aheadMs = 0
  assert.equal(await completed(leader, 2), 0)
  assert.equal(leader.service.schedule?.nextRunMs, Date.parse('2026-03-02T03:00Z'))
})

for (const [overlap, iterations] of Object.entries({
  skip: [1],
  replace: [12],
  allow: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10],
})) {
  test(`a job that never ends, with overlap=${overlap}`, async () => {
    const leader = await Leader.with({ ...OFTEN, 'essaim.schedule.overlap': overlap }, JOB)
    await leader.pass(125)
    assert.deepEqual(new Set(leader.running.map((task) => task.jobIteration)), new Set(iterations))
  })
}

test('a run includes all its completions and retries', async () => {
  const leader = await Leader.with(NIGHTLY, {
    mode: { mode: { $case: 'replicatedJob', value: { maxConcurrent: 1, totalCompletions: 2 } } },
  })
  await leader.pass(11)
  await leader.finish(TaskState.FAILED)
  assert.deepEqual([await completed(leader, 8), await completed(leader, 2), await completed(leader, 2)], [1, 1, 0])
  assert.equal(leader.service.schedule?.running, false)
})

test("swarm-cronjob's labels run a stopped service, also after failed runs, and the history is limited", async () => {
  const leader = await Leader.with(
    { ...CRONJOB, 'swarm.cronjob.replicas': '2', 'swarm.cronjob.skip-running': 'true' },
    { ...replicated(0), task: ONCE },
  )
  await leader.pass(10)
  await leader.finish(TaskState.FAILED)
  for (let run = 0; run < 8; run += 1) assert.equal(await completed(leader, 10), 2)
  assert.equal(leader.tasks.length, 10)
  await leader.update(specOf({}, replicated(3)))
  await leader.pass(10)
  assert.equal(leader.running.length, 3)
})

test('a node that joins between two runs waits for the next one', async () => {
  const leader = await Leader.with(CRONJOB, { mode: { mode: { $case: 'global', value: {} } }, task: ONCE })
  assert.equal(await completed(leader, 10), 1)
  await leader.pass(2)
  await leader.addNode('n2')
  assert.deepEqual([await completed(leader, 3), await completed(leader, 5)], [0, 2])
})

test("swarm-cronjob's labels restart a service that runs all the time", async () => {
  const leader = await Leader.with(CRONJOB)
  const [before] = leader.running
  await leader.pass(15)
  assert.notEqual(leader.running[0]!.id, before!.id)
})

test('a daily job runs once on the days when summer time begins and ends', () => {
  const { times } = parsePolicies(specOf({ 'essaim.schedule': 'CRON_TZ=Europe/Paris 30 2 * * *' }, JOB)).schedule!
  const after = (time: string): string => new Date(times.after(Date.parse(time))).toISOString().slice(0, 16)
  assert.equal(after('2026-03-28T12:00Z'), '2026-03-29T01:00')
  assert.equal(after('2026-10-24T12:00Z'), '2026-10-25T00:30')
  assert.equal(after('2026-10-25T00:30Z'), '2026-10-26T01:30')
})

test('a ForceUpdate above 2^53, as Ansible sends it, runs a job even if it is lower than the last', async () => {
  const leader = await Leader.with(NIGHTLY, JOB)
  for (const ForceUpdate of [2 ** 64, 2 ** 60]) {
    const { forceUpdate } = TASK.read({ ForceUpdate }, 'TaskTemplate')
    assert.ok(Number.isSafeInteger(forceUpdate + 1))
    await leader.update(specOf(NIGHTLY, { ...JOB, task: { forceUpdate } }))
    assert.equal(await completed(leader, 2), 1)
  }
})

test('a scheduled restart can add 1 to every ForceUpdate that a client may send', async () => {
  const leader = await Leader.with(CRONJOB, replicated(1))
  const { forceUpdate } = TASK.read({ ForceUpdate: Number.MAX_SAFE_INTEGER }, 'TaskTemplate')
  await leader.update(specOf(CRONJOB, { ...replicated(1), task: { forceUpdate } }))
  await completed(leader, 2)
  await leader.pass(10)
  assert.equal(leader.service.spec?.task?.forceUpdate, forceUpdate + 1)
})
