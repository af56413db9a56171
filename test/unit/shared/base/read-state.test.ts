import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { bestEffort, bestEffortSync, logBestEffortTo } from '../../../../src/shared/base/best-effort.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import {
  listIfPresent,
  pathExists,
  readBytesIfPresent,
  readKernelFile,
  readRecord,
  readRecordAsync,
  readTextIfPresent,
  statIfPresent,
} from '../../../../src/shared/base/read-state.ts'

const directory = mkdtempSync(join(tmpdir(), 'read-state-'))
after(() => rmSync(directory, { recursive: true }))

const parseName = (text: string): string | undefined => (JSON.parse(text) as { name?: string }).name

for (const read of [readRecord, readRecordAsync])
  test(`${read.name} tells found, absent and corrupt records apart, and never quotes the content`, async () => {
    const path = join(directory, read.name)
    assert.deepEqual(await read(path, parseName), { state: 'absent' })
    writeFileSync(path, '{"name":"db","newField":1}')
    assert.deepEqual(await read(path, parseName), { state: 'found', value: 'db' })
    for (const content of ['', '{}', 'null', 'hunter2']) {
      writeFileSync(path, content)
      const reading = await read(path, parseName)
      assert.equal(reading.state, 'corrupt')
      assert.doesNotMatch(reading.reason, /hunter2/)
    }
  })

test('every reader throws an error that does not prove that the file is absent', async () => {
  const loop = join(directory, 'loop')
  symlinkSync(loop, loop)
  for (const read of [listIfPresent, pathExists, readBytesIfPresent, readKernelFile, readTextIfPresent, statIfPresent])
    assert.throws(() => read(loop), { code: 'ELOOP' })
  assert.throws(() => readRecord(loop, parseName), { code: 'ELOOP' })
  await assert.rejects(readRecordAsync(loop, parseName), { code: 'ELOOP' })
})

test('best-effort work logs its first failure as information, and further ones for debugging', async (t) => {
  const lines: string[] = []
  logBestEffortTo({
    ...silentLogger,
    info: (_, message) => lines.push(`info: ${message}`),
    debug: (_, message) => lines.push(`debug: ${message}`),
  })
  t.after(() => logBestEffortTo(silentLogger))
  bestEffortSync('greet', () => assert.fail())
  await bestEffort('greet', () => Promise.reject(new Error('no')))
  assert.deepEqual(lines, ['info: cannot greet', 'debug: cannot greet'])
})
