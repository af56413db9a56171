import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Cli } from '../../../src/cli/command.ts'
import { upgrade } from '../../../src/cli/machines/maintenance.ts'

/** Returns the status of `swarm upgrade --undo`, if the cluster has these errors at its start and at its end. */
function undo(before: string, after: string): Promise<unknown> {
  const call = async (route: string) => ({
    ID: '1',
    Message: '',
    ...(route.startsWith('POST') ? { State: 'undoing', Error: before } : { State: 'stopped', Error: after }),
  })
  const cli = {
    client: () => ({ call }),
    stdout: { write: () => true },
    now: () => 0,
    signal: new AbortController().signal,
  }
  return upgrade(cli as unknown as Cli, { undo: true })
}

test('--undo fails only if a node keeps the new version', async () => {
  const lost = 'w1 has lost its old package, and keeps its version'
  const ill = 'w2 has not become healthy in time'
  const statuses = await Promise.all([undo('', ''), undo(ill, ill), undo('', lost), undo(ill, `${ill}; ${lost}`)])
  assert.deepEqual(statuses, [0, 0, 1, 1])
})
