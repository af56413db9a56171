import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runCommand } from '../../kit/cluster.ts'

test('a command that runs out of time has failed, even if it then exits with status 0', async () => {
  const script = 'trap "exit 0" TERM; while :; do sleep 0.05; done'
  const { status, stderr } = await runCommand('sh', ['-c', script], { timeoutMs: 300 })
  assert.equal(status, 128)
  assert.match(stderr, /stopped at its limit/)
})
