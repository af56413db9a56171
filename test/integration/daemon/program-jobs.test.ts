/** The jobs of `system check`, on a machine that is slower than this one. */
// Needs: restic rclone
import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { runProgramJobs } from '../../../src/daemon/status/program-jobs.ts'
import { Workspace } from '../../../src/data/backup/workspace.ts'
import { systemClock, type Clock } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'

/** Returns the error of the test backup. Limits of over a minute lose `lostMinutes`. */
async function backUp(lostMinutes: number): Promise<string | undefined> {
  using root = mkdtempDisposableSync(join(tmpdir(), 'program-jobs-'))
  const real = systemClock({ keepAlive: true })
  const clock: Clock = {
    ...real,
    after: (delayMs, action) => real.after(delayMs > 60_000 ? delayMs - lostMinutes * 60_000 : delayMs, action),
  }
  const workspace = new Workspace(join(root.path, 'probes'))
  const jobs = await runProgramJobs({ clock, logger: silentLogger, workspace, trialRoot: join(root.path, 'try') })
  const backup = jobs.find(({ Name }) => Name === 'backup')
  assert.ok(backup)
  return backup.Error
}

test('a test backup that takes five minutes does not make the machine unfit', async () => {
  assert.equal(await backUp(5), undefined)
})

test('a test backup that does not end names the limit', async () => {
  assert.equal(await backUp(10), 'has not ended within 10 minutes')
})
