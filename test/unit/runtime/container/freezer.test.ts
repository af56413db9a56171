import assert from 'node:assert/strict'
import { test } from 'node:test'
import { freezerFiles, freezerState } from '../../../../src/runtime/container/freezer.ts'

const CASES = [
  [1, 'THAWED\n', '', 'none'],
  [1, 'FREEZING\n', '', 'partly'],
  [1, 'FROZEN\n', '', 'whole'],
  [1, '', '', 'none'],
  [2, 'populated 1\nfrozen 0\n', '0\n', 'none'],
  [2, 'populated 1\nfrozen 0\n', '1\n', 'partly'],
  [2, 'populated 1\nfrozen 1\n', '1\n', 'whole'],
  [2, '', '', 'none'],
] as const

for (const [version, state, request, expected] of CASES) {
  test(`version ${version}: ${JSON.stringify(state + request)} is ${expected}`, () => {
    assert.equal(freezerState(version, state, request), expected)
  })
}

test('version 2 uses different files for request and state', () => {
  assert.deepEqual(freezerFiles(2), {
    controller: 'memory',
    request: 'cgroup.freeze',
    state: 'cgroup.events',
    values: { frozen: '1', thawed: '0' },
  })
  assert.equal(freezerFiles(1).request, freezerFiles(1).state)
})
