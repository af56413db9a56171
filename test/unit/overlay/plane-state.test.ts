import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { PlaneState } from '../../../src/overlay/plane-state.ts'
import { openPlaneStore } from '../../../src/overlay/store.ts'

test('the notice about a lost port ends when its container is removed', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'essaim-plane-state-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const settings = { owner: 'test', defaultMtu: 1500, neighbourTableSize: 1024, directRouting: false }
  const state = new PlaneState(openPlaneStore({ stateDir: directory, execRoot: directory }), settings)
  for (const id of ['removed', 'running'])
    state.notice({ topic: 'ports', subject: id }, { code: 'published-port-lost', message: id })
  state.dropSandbox('removed')
  assert.deepEqual(state.notices(), [{ code: 'published-port-lost', message: 'running' }])
})
