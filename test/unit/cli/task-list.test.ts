/** The error column of `stack ps`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { renderTasks } from '../../../src/cli/output/tasks.ts'
import type { TaskObject } from '../../../src/cli/swarm-types.ts'

test('a task shows the cause of its last restart only until it has completed', () => {
  const Timestamp = new Date(0).toISOString()
  const Process = { Restarts: 1, LastExit: { Timestamp, Err: 'task: non-zero exit (1)' } }
  const options = { nowMs: 0, noResolve: true, noTrunc: true, quiet: false, format: '{{.Error}}' }
  const showError = (State: string): string => {
    const task = { ID: 't', Spec: {}, DesiredState: 'running', Status: { State, Timestamp, Process } } as TaskObject
    return renderTasks([task], { ...options, nodes: new Map(), serviceNames: new Map() }).trim()
  }
  assert.equal(showError('running'), '"task: non-zero exit (1)"')
  assert.equal(showError('complete'), '')
})
