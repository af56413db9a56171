import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkWording } from '../../../scripts/check-wording.ts'

test('the wording check finds a word in prose, identifiers and file names', () => {
  const advice = 'instead of "folder", write: directory'
  for (const line of ['// Opens the folder.', 'const dataFolder = 1', 'MAX_FOLDER_BYTES'])
    assert.deepEqual(checkWording('a.ts', line), [`a.ts:1: ${advice}`])
  assert.deepEqual(checkWording('folder.ts', ''), [`folder.ts:0: ${advice}`])
})

test('the wording check accepts stored names, flags, and words that only contain a listed word', () => {
  assert.deepEqual(checkWording('a.ts', "Type: 'folder', --host-folder, isSecure, 'raft-log-damaged'"), [])
})

test('the wording check rejects a wide comment, but not a wide line of Markdown', () => {
  const line = ` * ${'word '.repeat(24)}`
  assert.deepEqual(checkWording('a.ts', line), ['a.ts:1: wrap this comment at 120 columns'])
  assert.deepEqual(checkWording('a.md', line), [])
})
