import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import {
  ALL_CAPABILITIES,
  capabilitiesOfMask,
  DEFAULT_CAPABILITIES,
  planCapabilities,
} from '../../../../src/runtime/spec/index.ts'

const plain = { privileged: false, add: [], drop: [] }

test('names are accepted with and without CAP_, in any case', () => {
  const found = planCapabilities({ ...plain, add: ['net_admin', 'CAP_SYS_TIME'] }, ALL_CAPABILITIES)
  assert.ok(found.includes('CAP_NET_ADMIN') && found.includes('CAP_SYS_TIME'))
})

test('dropping all leaves what is added', () => {
  assert.deepEqual(planCapabilities({ ...plain, add: ['CHOWN'], drop: ['ALL'] }, ALL_CAPABILITIES), ['CAP_CHOWN'])
})

test('adding all leaves out what is dropped', () => {
  const found = planCapabilities({ ...plain, add: ['ALL'], drop: ['MKNOD'] }, ALL_CAPABILITIES)
  assert.equal(found.length, ALL_CAPABILITIES.length - 1)
})

test('nothing is given that the daemon lacks', () => {
  const available = ALL_CAPABILITIES.filter((name) => name !== 'CAP_SYS_RESOURCE')
  assert.ok(!planCapabilities({ ...plain, privileged: true }, available).includes('CAP_SYS_RESOURCE'))
  assert.throws(
    () => planCapabilities({ ...plain, add: ['SYS_RESOURCE'] }, available),
    (error) => hasCode(error, 'capability-unavailable'),
  )
})

test('an unknown name is refused', () => {
  assert.throws(
    () => planCapabilities({ ...plain, drop: ['NOTHING'] }, ALL_CAPABILITIES),
    (error) => hasCode(error, 'unknown-capability'),
  )
})

test("the default set is Docker's, bit for bit", () => {
  assert.deepEqual([...capabilitiesOfMask('00000000a80425fb')].sort(), [...DEFAULT_CAPABILITIES].sort())
})
