import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import {
  checkedJson,
  parseCheckedJson,
  readWithSpare,
  removeWithSpare,
  writeWithSpare,
} from '../../../../src/shared/base/checked-file.ts'
import { flipBit } from '../../../kit/bit-rot.ts'

const directory = mkdtempSync(join(tmpdir(), 'essaim-checked-'))
const file = join(directory, 'key')
after(() => rmSync(directory, { recursive: true }))

test('no flipped bit changes a field of a checked record unnoticed', () => {
  const record = { name: 'é', nested: { size: 1, crc32: 7 } }
  const bytes = Buffer.from(checkedJson(record))
  assert.deepEqual(parseCheckedJson(bytes.toString()), record)
  for (let bit = 0; bit < bytes.length * 8; bit += 1) {
    const corrupt = Buffer.from(bytes.map((byte, at) => (at === bit >> 3 ? byte ^ (1 << (bit % 8)) : byte)))
    let read: unknown = record
    try {
      read = parseCheckedJson(corrupt.toString())
    } catch {
      // The corruption was detected.
    }
    assert.partialDeepStrictEqual(read, record)
  }
})

test('a record of an earlier version needs no checksum', () => {
  assert.deepEqual(parseCheckedJson('{"id":1}'), { id: 1 })
})

test('a file and its spare repair each other, repeatedly', async () => {
  await writeWithSpare(file, 'the only key')
  for (const corrupt of [file, `${file}.spare`, file]) {
    flipBit(corrupt, 85)
    assert.equal(
      readWithSpare(file, () => true),
      'the only key',
    )
    assert.equal(readFileSync(file, 'utf8'), 'the only key')
  }
})

test('an edit by hand is kept, and the old text leaves the disk', async () => {
  await writeWithSpare(file, 'plain')
  writeFileSync(file, 'encrypted')
  assert.equal(
    readWithSpare(file, () => true),
    'encrypted',
  )
  assert.doesNotMatch(readFileSync(`${file}.spare`, 'utf8'), /plain/)
})

test('an empty, cut or zeroed file is repaired from its spare, and does not overwrite it', async () => {
  await writeWithSpare(file, '{"key":1}')
  for (const corrupt of ['', '{"ke', '\0'.repeat(9)]) {
    writeFileSync(file, corrupt)
    assert.equal(readWithSpare(file), '{"key":1}')
    assert.equal(readFileSync(file, 'utf8'), '{"key":1}')
  }
})

test('a deleted file does not come back', async () => {
  await writeWithSpare(file, 'text')
  rmSync(file)
  assert.equal(readWithSpare(file), undefined)
  await removeWithSpare(file)
  assert.deepEqual(readdirSync(directory), [])
})
