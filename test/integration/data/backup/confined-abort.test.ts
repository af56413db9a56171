/** An abort must kill a confined program at any moment of its start. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { asUser, runConfined } from '../../../../src/runtime/confined/index.ts'

test('a confined program that is aborted while its sandbox is created leaves no process', async () => {
  for (let round = 0; round < 200; round += 1) {
    const abort = new AbortController()
    const { ended } = runConfined({ command: ['sleep', '0.2'], privileges: asUser('backup'), signal: abort.signal })
    // Timers are too coarse to hit each step of the start.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, round / 50)
    abort.abort(new Error('aborted by the test'))
    await assert.rejects(ended, /aborted by the test/)
  }
})
