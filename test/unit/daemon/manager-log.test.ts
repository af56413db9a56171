import assert from 'node:assert/strict'
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, statSync, truncateSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { maybeRotateLog } from '../../../src/daemon/manager/launch.ts'

test("a running manager's log is rotated when it exceeds 16 MiB", (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'manager-log-'))
  const file = join(directory, 'manager.log')
  maybeRotateLog(file)
  const descriptor = openSync(file, 'a')
  t.after(() => {
    closeSync(descriptor)
    rmSync(directory, { recursive: true })
  })
  truncateSync(file, 16 * 2 ** 20)
  maybeRotateLog(file)
  writeSync(descriptor, 'old')
  maybeRotateLog(file)
  writeSync(descriptor, 'new')
  assert.equal(readFileSync(file, 'utf8'), 'new')
  assert.equal(statSync(`${file}.1`).size, 16 * 2 ** 20 + 3)
})
