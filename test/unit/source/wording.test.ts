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

test('the wording check rejects the former words for the life of a task, and accepts their remaining meanings', () => {
  for (const line of ['hasReadyTask', 'task.draining', 'predecessor.isMove', 'node.eviction', 'retires the old task'])
    assert.equal(checkWording('a.ts', line).length, 1, line)
  assert.deepEqual(checkWording('a.ts', "TaskState.READY, a drained node, 'evicted', a retired volume"), [])
})

test('the wording check rejects a wide comment, but not a wide line of Markdown', () => {
  const line = ` * ${'word '.repeat(24)}`
  assert.deepEqual(checkWording('a.ts', line), ['a.ts:1: wrap this comment at 120 columns'])
  assert.deepEqual(checkWording('a.md', line), [])
})

test('the wording check rejects a comment in a block of shell commands', () => {
  const advice = 'zsh takes this comment for arguments: move it into the text'
  assert.deepEqual(checkWording('a.md', "Run:\n\n    echo 'a'  # prints 'a'"), [`a.md:3: ${advice}`])
  assert.deepEqual(checkWording('a.md', '```sh\n# Lists files\nls\n```'), [`a.md:2: ${advice}`])
  assert.deepEqual(checkWording('a.md', '```yaml\na: 1\n```\n\n    ls # files'), [`a.md:5: ${advice}`])
})

test('the wording check accepts headings, comments in other languages, and a # that starts no comment', () => {
  const page = ['# Title', '```yaml', '    a: 1 # one', '```', "    git clone shop.git#main 'a # b'"].join('\n')
  assert.deepEqual(checkWording('a.md', page), [])
  assert.deepEqual(checkWording('a.sh', '    ls # files'), [])
})
