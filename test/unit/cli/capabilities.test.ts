import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withCapabilities } from '../../../src/shared/syntax/capabilities.ts'

test('an update of a service keeps the capabilities that were dropped before', () => {
  const spec = { CapabilityDrop: ['CAP_CHOWN'] }
  assert.deepEqual(withCapabilities(spec, [], ['net_raw']), { CapabilityDrop: ['CAP_CHOWN', 'CAP_NET_RAW'] })
  assert.deepEqual(withCapabilities(spec, ['chown']), { CapabilityDrop: undefined })
  assert.deepEqual(withCapabilities(spec, [], ['RESET', 'kill']), { CapabilityDrop: ['CAP_KILL'] })
})
