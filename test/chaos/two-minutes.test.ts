/** The part of the chaos test that every change has to pass. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'

const skip = spawnSync('losetup', ['--find']).status !== 0 && 'there are no loop devices'

test('three managers and a worker recover from two minutes of faults', { skip }, () => {
  const flags = ['--minutes=2', '--seed=1', '--managers=3', '--workers=1', '--recovery-seconds=150']
  const run = spawnSync(process.execPath, [join(import.meta.dirname, 'main.ts'), ...flags], {
    encoding: 'utf8',
    timeout: 540_000,
  })
  assert.equal(run.status, 0, `${run.stdout}${run.stderr}`)
})
