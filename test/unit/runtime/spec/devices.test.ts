import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { buildSpec, parseDeviceRule } from '../../../../src/runtime/spec/index.ts'
import { INPUT, MACHINE } from './spec-input.ts'

test('rules are read as Docker writes them', () => {
  assert.deepEqual(parseDeviceRule('c 1:3 rwm'), { allow: true, type: 'c', major: 1, minor: 3, access: 'rwm' })
  assert.deepEqual(parseDeviceRule('a *:* r'), { allow: true, type: 'a', access: 'r' })
  for (const text of ['x 1:3 r', 'c 1 r', 'c 1:3', 'c 1:3 q'])
    assert.throws(
      () => parseDeviceRule(text),
      (error) => hasCode(error, 'bad-device-rule'),
    )
})

test('only granted devices can be opened', () => {
  const device = {
    path: '/dev/x',
    type: 'c' as const,
    major: 10,
    minor: 200,
    fileMode: 0o666,
    uid: 0,
    gid: 0,
    access: 'rw',
  }
  const { spec } = buildSpec({ ...INPUT, devices: [device], deviceRules: ['b 8:0 r'] }, MACHINE)
  const rules = spec.linux.resources.devices ?? []
  assert.deepEqual(rules[0], { allow: false, access: 'rwm' })
  assert.deepEqual(rules.at(-2), { allow: true, type: 'c', major: 10, minor: 200, access: 'rw' })
  assert.deepEqual(rules.at(-1), { allow: true, type: 'b', major: 8, minor: 0, access: 'r' })
  assert.deepEqual(spec.linux.devices, [
    { path: '/dev/x', type: 'c', major: 10, minor: 200, fileMode: 0o666, uid: 0, gid: 0 },
  ])
})
