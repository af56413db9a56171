/** What a node accepts from others. test/sim/replication-run.ts checks the timing of leases. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Replication } from '../../../../proto/gen/objects.ts'
import { VolumeMember } from '../../../../src/shared/replication/index.ts'

const SNAPSHOT = '1-1-aaaaaaaa'
const RECORD = Replication.fromPartial({
  version: 5,
  epoch: 1,
  ownerId: 'a',
  copies: [{ nodeId: 'b', standbySince: 5 }],
  terms: { leaseMs: 24_000, maxLagMs: 300_000 },
})

function createMember(nodeId: string, hasSnapshots = false): VolumeMember {
  return new VolumeMember({ nodeId, run: nodeId }, VolumeMember.initial(RECORD, hasSnapshots), 0)
}

test('a replica takes data only from the owner, in its epoch, and never returns to an earlier one', () => {
  const replica = createMember('b')
  assert.deepEqual(
    [replica.accepts('a', 1, 0), replica.accepts('c', 1, 0), replica.accepts('a', 0, 0)],
    [true, false, false],
  )
  replica.renewed({ ...RECORD, version: 6, epoch: 2, ownerId: 'c' }, 0, 0)
  replica.renewed(RECORD, 0, 0)
  assert.deepEqual([replica.accepts('a', 1, 0), replica.accepts('c', 2, 0)], [false, true])
})

test('a replica that cannot write its state promises nothing', () => {
  const replica = createMember('b')
  const reply = replica.promise('a', createMember('a').askPromise('b', false), [SNAPSHOT], 0)
  assert.equal(reply().promiseMs, 0)
  replica.markSaved(replica.stored)
  assert.equal(reply().promiseMs, 24_000)
})

test('a replica that has lost its state waits for the longest promise before it takes over', () => {
  const replica = createMember('b', true)
  replica.renewed({ ...RECORD, version: 6, revoked: true }, 0, 0)
  assert.equal(replica.freezesInMs(0), 72_000)
})

test('an owner does not serve longer than it asked for, whatever a replica promises', () => {
  const owner = createMember('a')
  owner.promised('b', owner.askPromise('b', false), { promiseMs: 1e12, run: 'b', nowMs: 0 }, 1_000, 2_000)
  assert.equal(owner.deadlineMs(), 25_000)
})

test('an owner reports its replicas as current while it shuts down, and not after its next start', () => {
  const owner = createMember('a')
  owner.markSent('b', SNAPSHOT, 0)
  owner.close()
  assert.deepEqual(owner.reportAsOwner(100).lagsMs, { b: 100 })
  const restarted = new VolumeMember({ nodeId: 'a', run: 'next' }, owner.stored, 0)
  restarted.markSent('b', SNAPSHOT, 0)
  assert.deepEqual(restarted.reportAsOwner(100).lagsMs, {})
})
