import assert from 'node:assert/strict'
import { test } from 'node:test'
import { repositoryOf } from '../../../../src/manager/backup/coverage.ts'
import { database, HOUR_MS } from './scene.ts'

const YEAR_MS = 365 * 24 * HOUR_MS
const REPOSITORY = repositoryOf('v')

test('a backup from a clock that was ahead delays no other, and gets a date before the next one', async () => {
  const { clock, save, item, restore } = await database()
  clock.aheadMs = YEAR_MS
  await save(REPOSITORY)
  clock.aheadMs = 0
  assert.equal((await item(REPOSITORY)).dueMs, clock.wallMs())
  const { timeMs } = await save(REPOSITORY)
  const { dueMs, repository } = await item(REPOSITORY)
  assert(dueMs > timeMs && dueMs <= timeMs + 24 * HOUR_MS)
  assert.deepEqual(
    repository?.backups.map((backup) => backup.timeMs),
    [timeMs - 1, timeMs],
  )
  assert.equal((await restore({ repositories: [REPOSITORY], atMs: timeMs })).volumes[0]?.timeMs, timeMs)
})

test('a failure from a clock that was ahead does not delay the retry', async () => {
  const { clock, record, item } = await database()
  clock.aheadMs = YEAR_MS
  await record(REPOSITORY, { $case: 'failed', value: 'certificate has expired' })
  clock.aheadMs = 0
  assert.equal((await item(REPOSITORY)).dueMs, clock.wallMs())
})

test('a backup after a jump of the clock deletes no earlier day', async () => {
  const { clock, save, item } = await database({ keep: 'daily=2' })
  const dateRange = () => ({ earliestMs: clock.monotonicMs(), latestMs: clock.wallMs(), isSetBack: false })
  Object.assign(clock, { dateRange })
  const oldest = await save(REPOSITORY)
  await clock.advance(24 * HOUR_MS)
  for (const aheadMs of [0, YEAR_MS, 0]) {
    clock.aheadMs = aheadMs
    await save(REPOSITORY)
    assert.equal((await item(REPOSITORY)).repository?.backups[0]?.snapshotId, oldest.snapshotId)
  }
})
