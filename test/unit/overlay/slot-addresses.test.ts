import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ClusterNetworkState } from '../../../src/overlay/contract.ts'
import { VipTable } from '../../../src/overlay/plan/vips.ts'

type Endpoint = ClusterNetworkState['endpoints'][number]

const COMMON = { serviceId: 'php', networkId: 'back', name: 'php', aliases: [] }
const OTHER: Endpoint = { ...COMMON, taskId: 'other', nodeId: 'n1', address: '10.0.0.9/24', serving: true }

function findOutcome(replica: Partial<Endpoint> | undefined, leadsToService: boolean, others: readonly Endpoint[]) {
  const slotAddresses = [{ address: '10.0.0.5', isName: false, leadsToService }]
  const own = replica ? [{ ...OTHER, taskId: 'own', address: '10.0.0.5/24', serving: false, ...replica }] : []
  const node = { sequence: 1, nodeId: 'n1', dataPathPort: 4789, dataPathAddress: '', networks: [], peers: [] }
  const services = [{ ...COMMON, mode: 'vip' as const, ports: [], slotAddresses }]
  const [vip] = new VipTable().of({ ...node, services, endpoints: [...own, ...others] }, ['back']).vips
  return vip === undefined ? 'direct' : (vip.chain.rules[0] ?? 'refused')
}

for (const [what, replica, withSubstitute, otherwise] of [
  ['serves', { serving: true }, 'direct', 'direct'],
  ['is not healthy', { isRunning: true }, 'direct', 'direct'],
  ['is about to stop', {}, 'dnat to 10.0.0.9', 'direct'],
  ['has no process', { isIdle: true }, 'dnat to 10.0.0.9', 'refused'],
  ['is absent', undefined, 'dnat to 10.0.0.9', 'refused'],
] as const)
  test(`a connection to a replica that ${what} is ${otherwise}, unless another task may stand in`, () => {
    assert.equal(findOutcome(replica, true, [OTHER]), withSubstitute)
    assert.equal(findOutcome(replica, true, []), otherwise)
    assert.equal(findOutcome(replica, false, [OTHER]), otherwise)
  })
