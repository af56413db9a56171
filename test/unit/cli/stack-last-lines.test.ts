import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatTaskLines } from '../../../src/cli/stack/logs.ts'

test('a failed release names the line endings of a script whose interpreter is missing', () => {
  for (const line of [
    'exec container process (missing dynamic library?) `/start.sh`: No such file or directory',
    'exec /start.sh: no such file or directory',
    String.raw`/usr/bin/env: ‘bash\r’: No such file or directory`,
    "env: can't execute 'sh\r': No such file or directory",
  ])
    assert.match(formatTaskLines([line]), /LF line endings, not CRLF/, line)
})

test('other missing files get no such advice', () => {
  const line = "env: 'node': No such file or directory"
  assert.equal(formatTaskLines([line]), `The last lines of the task:\n  | ${line}\n`)
  assert.equal(formatTaskLines([]), '')
})
