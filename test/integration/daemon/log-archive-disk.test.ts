/** The log archive, the history store and the metrics on a small disk. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, mkdtempSync, readdirSync, rmdirSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { HistoryDatabase } from '../../../src/monitoring/history/database.ts'
import { LogArchive, LogJobs } from '../../../src/monitoring/history/logs/index.ts'
import { MetricsDatabase } from '../../../src/monitoring/history/metrics/database.ts'
import { NODE, toAmounts } from '../../../src/monitoring/history/metrics/samples.ts'
import { createFaults } from '../../kit/basics.ts'
import { eventually, ROOT } from '../../kit/cluster.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

test('when its disk fills, the log archive takes no new file and deletes those that it has', async (t) => {
  const disk = mkdtempSync(join(tmpdir(), 'log-disk-'))
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=10m', 'disk', disk])
  const clock = new ManualClock()
  const directory = join(disk, 'archive')
  const path = join(disk, 'container.log')
  const jobs = new LogJobs(join(ROOT, 'dist/log-job.js'))
  const archive = new LogArchive(
    { clock, jobs, logger: silentLogger, faults: createFaults() },
    { directory, maxBytes: 2 ** 30, maxAgeMs: 1e9 },
  )
  t.after(async () => {
    await archive.stop()
    execFileSync('umount', ['--lazy', disk])
    rmdirSync(disk)
  })
  const isKept = async (taskId: string): Promise<boolean> => {
    writeFileSync(path, '2026-01-01T00:00:00Z stdout F hello\n')
    await archive.keep(
      { taskId, slot: 1, serviceId: 's', serviceName: 'web', stack: '', path, maxFiles: 1, attributes: {} },
      path,
    )
    return !existsSync(path)
  }
  assert.equal(await isKept('deleted'), true)
  await archive.shrink(1)
  assert.deepEqual(readdirSync(directory), [], 'other work has asked for room')
  assert.equal(await isKept('first'), true)
  writeFileSync(join(disk, 'data'), Buffer.alloc(9 * 2 ** 20))
  assert.equal(await isKept('second'), false)
  archive.start()
  await eventually('an empty archive', async () => {
    await clock.advance(5_000)
    return readdirSync(directory).length === 0
  })
})

test('the history store and the metrics can be read on a disk without a free byte', (t) => {
  const disk = mkdtempSync(join(tmpdir(), 'history-disk-'))
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=2m', 'disk', disk])
  t.after(() => {
    execFileSync('umount', ['--lazy', disk])
    rmdirSync(disk)
  })
  const openHistoryStore = (): HistoryDatabase => new HistoryDatabase(join(disk, 'history'), 1e6)
  const before = openHistoryStore()
  const metrics = new MetricsDatabase(disk)
  before.add([{ kind: 'note', subject: 'x', stack: '', user: '', atMs: 1, keepMs: 1, data: 0 }])
  before.close()
  const measurements = [{ ...NODE, amounts: toAmounts({ ms: 10_000 }) }]
  metrics.add('own', [{ nodeId: 'n', startMs: 0, measurements }], 'enough')
  assert.throws(() => writeFileSync(join(disk, 'data'), Buffer.alloc(2 ** 21)), { code: 'ENOSPC' })
  assert.equal(openHistoryStore().query({ limit: 10 }).records.length, 1)
  assert.equal(metrics.read('own', 'n', { by: 'node', startMs: 0, endMs: 10_000, stepMs: 10_000 })[0]?.series.length, 1)
})
