import assert from 'node:assert/strict'
import { test } from 'node:test'
import { subnetsOutsideOverlays } from '../../../src/overlay/local-networks.ts'
import { aliasOf } from '../../../src/overlay/model/names.ts'

test('the bridge of an overlay that the node no longer has does not count as a subnet of the host', () => {
  const links = [
    { name: 'eth0', alias: '' },
    { name: 'ov4097', alias: aliasOf('own', 'removed-network') },
    { name: 'br-local', alias: aliasOf('own', 'local-network') },
    { name: 'ov1', alias: '' },
  ].map((link, index) => ({ ...link, index, kind: 'bridge', macAddress: '', mtu: 1500, up: true, master: 0 }))
  const addresses = links.map(({ index }) => ({ index, address: `10.0.${index}.1`, prefixLength: 24 }))
  const observation = { links, addresses, routes: [], specialRoutes: [], rules: [], neighbours: [], forwards: [] }
  assert.deepEqual(subnetsOutsideOverlays(observation, 'own'), ['10.0.0.0/24', '10.0.2.0/24', '10.0.3.0/24'])
})
