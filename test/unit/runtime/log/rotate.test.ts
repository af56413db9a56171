import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import {
  closeSync,
  constants,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  readSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { maybeRotate } from '../../../../src/runtime/log/rotate.ts'

const directory = mkdtempSync(join(tmpdir(), 'log-rotate-'))
execFileSync('mkfifo', [join(directory, 'ctl')])
const control = openSync(join(directory, 'ctl'), constants.O_RDWR | constants.O_NONBLOCK)
after(() => {
  closeSync(control)
  rmSync(directory, { recursive: true })
})

test('a log rotates and reports the error if the previous file cannot be compressed', async () => {
  const path = join(directory, 'log')
  writeFileSync(path, 'new'.repeat(10))
  writeFileSync(`${path}.1`, 'middle')
  writeFileSync(`${path}.2.gz`, 'oldest')
  // A directory blocks the path of the compressed file.
  mkdirSync(`${path}.1.gz.part`)
  await assert.rejects(
    maybeRotate(path, directory, { kept: true, readable: true, maxBytes: 20, maxFiles: 3, compress: true }),
    /log\.1\.gz\.part/,
  )
  assert.deepEqual(
    readdirSync(directory)
      .filter((name) => !name.endsWith('.part'))
      .sort(),
    ['ctl', 'log.1', 'log.2'],
  )
  assert.deepEqual([readFileSync(`${path}.1`, 'utf8'), readFileSync(`${path}.2`, 'utf8')], ['new'.repeat(10), 'middle'])
  const asked = Buffer.alloc(1024)
  assert.match(asked.toString('utf8', 0, readSync(control, asked)), /^2 0 0 *\n$/)
})
