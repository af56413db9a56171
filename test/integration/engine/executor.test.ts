import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'

test('the container executor passes the executor suite', { timeout: 120_000 }, async () => {
  // With this variable, node:test would make the child report in an internal format instead of text.
  const { NODE_TEST_CONTEXT: _, ...env } = process.env
  const child = spawn(
    'unshare',
    ['--net', '--mount', '--', process.execPath, join(import.meta.dirname, 'executor-process.ts')],
    {
      env,
      stdio: ['ignore', 'pipe', 'pipe'],
    },
  )
  let output = ''
  child.stdout.on('data', (chunk: Buffer) => (output += chunk.toString()))
  child.stderr.on('data', (chunk: Buffer) => (output += chunk.toString()))
  const code = await new Promise((resolve) => child.on('close', resolve))
  assert.equal(code, 0, output)
})
