/** When a recovered cluster confirms an old record, and where replicas go. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Replication } from '../../../../proto/gen/objects.ts'
import { ReplicaReport, OwnerReport } from '../../../../proto/gen/replication.ts'
import type { Group, VolumeObservation } from '../../../../src/shared/replication/group.ts'
import { parseOptions } from '../../../../src/shared/replication/index.ts'
import { placeReplicas } from '../../../../src/shared/replication/placement.ts'
import { decide, followRestore, listReceivers } from '../../../../src/shared/replication/review.ts'

const RECOVERED_AT_MS = 5_000
const GROUP: Group = {
  volumes: [],
  ownerId: 'a',
  options: parseOptions({}),
  nodes: new Map(['a', 'b', 'c'].map((id) => [id, { hostname: id, zone: '', downForMs: undefined, load: 0 }])),
  suits: () => true,
  excludes: () => false,
  lacks: () => '',
  isRemoved: () => false,
  hasFailed: () => false,
  obstacle: '',
  awaitsStart: () => false,
  operation: undefined,
}

const observation = (
  record: Parameters<typeof Replication.create>[0],
  owner: Partial<OwnerReport> = {},
): VolumeObservation => ({
  id: 'v',
  record: Replication.create({ ownerId: 'a', copies: [{ nodeId: 'b' }], ...record }),
  owner: OwnerReport.create(owner),
  silentForMs: 0,
  leasedForMs: 0,
  copies: new Map(),
})

test('a recovered cluster confirms no record whose owner was revoked, or whose replica is silent', () => {
  const isConfirmed = (owner: Partial<OwnerReport>): boolean =>
    decide(GROUP, [observation({}, owner)], RECOVERED_AT_MS).records[0]?.recoveredAtMs === RECOVERED_AT_MS
  assert.deepEqual([{}, { revoked: true }, { silentCopies: ['b'] }].map(isConfirmed), [true, false, false])
})

test('a confirmed volume keeps its standby while another volume of its group waits for its confirmation', () => {
  const copies = [{ nodeId: 'b', current: true, standbySince: 3, acknowledged: true }]
  const confirmed = observation({ recoveredAtMs: RECOVERED_AT_MS, copies })
  const { records } = decide(GROUP, [confirmed, observation({}, { silentCopies: ['b'] })], RECOVERED_AT_MS)
  assert.deepEqual(records[0], confirmed.record)
})

test('a node that cannot store its replica is not chosen again, so another node gets one', () => {
  const copies = new Map([['b', ReplicaReport.create({ problem: 'its pool is full' })]])
  assert.deepEqual(placeReplicas(GROUP, [{ ...observation({}), copies }]), ['b', 'c'])
})

test('an excluded node gets no data after a restore, or after the recovery of the cluster', () => {
  const before = observation({ copies: [{ nodeId: 'b', excluded: true }, { nodeId: 'c' }] })
  const records = [followRestore(before.record, 1, 'a'), ...decide(GROUP, [before], RECOVERED_AT_MS).records]
  assert.deepEqual(records.map(listReceivers), [['c'], ['c']])
})
