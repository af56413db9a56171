import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isPublicAddress } from '../../../../src/shared/networks/public-address.ts'

test('private and reserved ranges are not public', () => {
  const inside = ['10.0.0.1', '172.31.0.1', '192.168.1.1', '127.0.0.1', '169.254.0.1', 'fd00::1', '::ffff:10.0.0.1']
  const reserved = ['100.64.0.1', '198.18.0.11', '198.19.255.1', '192.0.2.11', '203.0.113.11', '0.0.0.0', '2001:db8::1']
  const outside = ['100.128.0.1', '198.20.0.1', '172.32.0.1', '2a01:4f8::1']
  assert.deepEqual([...inside, ...reserved, ...outside, '', 'eth0', '99999999'].filter(isPublicAddress), outside)
})
