import assert from 'node:assert/strict'
import { test } from 'node:test'
import { specWithFlags } from '../../../src/cli/swarm-spec.ts'

test('--task-history-limit accepts -1, which keeps all tasks, and changes nothing else', () => {
  const spec = { Orchestration: {}, Raft: {}, Dispatcher: {}, CAConfig: {}, EncryptionConfig: {} }
  assert.deepEqual(specWithFlags(spec, { taskHistoryLimit: '-1' }), {
    ...spec,
    Orchestration: { TaskHistoryRetentionLimit: -1 },
  })
})
