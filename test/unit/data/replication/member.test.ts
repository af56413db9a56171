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

const REVOKED = { ...RECORD, version: 6, revoked: true }

/** Returns the replica b, which has written its state. */
function createSavedReplica(record = RECORD): VolumeMember {
  const replica = createMember('b')
  replica.renewed(record, 0, 0)
  replica.markSaved(replica.stored)
  return replica
}

/** Returns the promise that the replica gives after it has written its state again. */
function askForPromise(replica: VolumeMember, senderId: string, snapshots: readonly string[], nowMs = 0): number {
  const reply = replica.promise(senderId, createMember('a').askPromise('b', false), snapshots, nowMs)
  replica.markSaved(replica.stored)
  return reply().promiseMs
}

test('a replica gives a promise only to its owner, and only if it has data', () => {
  assert.equal(askForPromise(createSavedReplica(), 'c', [SNAPSHOT]), 0)
  assert.equal(askForPromise(createSavedReplica(), 'a', []), 0)
})

test('a revoked replica promises nothing more, and takes no data once its last promise has ended', () => {
  const replica = createSavedReplica()
  askForPromise(replica, 'a', [SNAPSHOT])
  replica.renewed(REVOKED, 0, 0)
  assert.equal(askForPromise(replica, 'a', [SNAPSHOT], 1_000), 0)
  const listStates = (nowMs: number) => [
    replica.accepts('a', 1, nowMs),
    replica.reportAsReplica([SNAPSHOT], nowMs).frozen,
  ]
  assert.deepEqual(listStates(1_000), [true, false])
  assert.deepEqual(listStates(100_000), [false, true])
})

test('a replica does not report that it is frozen before its disk has the revocation', () => {
  const replica = createSavedReplica()
  replica.renewed(REVOKED, 0, 0)
  assert.equal(replica.reportAsReplica([SNAPSHOT], 100_000).frozen, false)
})

const ENDS_OF_SERVICE: Readonly<Record<string, (owner: VolumeMember) => void>> = {
  'its record is revoked': (owner) => owner.renewed(REVOKED, 0, 0),
  'it has closed the volume for a shutdown': (owner) => owner.close(),
  'another node owns the volume': (owner) => owner.renewed({ ...RECORD, version: 6, ownerId: 'b', copies: [] }, 0, 0),
  'the volume is in its next epoch': (owner) => owner.renewed({ ...RECORD, version: 6, epoch: 2 }, 0, 0),
}

for (const [event, happen] of Object.entries(ENDS_OF_SERVICE))
  test(`the lease of an owner no longer counts when ${event}`, () => {
    const owner = createMember('a')
    owner.renewed(RECORD, 24_000, 0)
    assert.equal(owner.deadlineMs(), 24_000)
    happen(owner)
    assert.equal(owner.deadlineMs(), -Infinity)
  })

test('an owner takes neither a lease of an earlier epoch, nor a promise for an earlier version', () => {
  const owner = createMember('a')
  const request = owner.askPromise('b', false)
  owner.renewed({ ...RECORD, version: 6, epoch: 2 }, 0, 0)
  owner.renewed(RECORD, 24_000, 0)
  owner.promised('b', request, { promiseMs: 24_000, run: 'b', nowMs: 0 }, 0, 0)
  assert.equal(owner.deadlineMs(), -Infinity)
})

test('an owner says that a replica has everything only for the last snapshot, once its disk has the shutdown', () => {
  const owner = createMember('a')
  const isClosed = (finalSnapshot: string): boolean => owner.askPromise('b', false, finalSnapshot).isClosed
  owner.markSent('b', SNAPSHOT, 0)
  owner.close()
  assert.equal(isClosed(SNAPSHOT), false)
  owner.markSaved(owner.stored)
  assert.deepEqual([SNAPSHOT, '1-2-bbbbbbbb'].map(isClosed), [true, false])
})

test('a replica with an older snapshot keeps its lag while the volume is unchanged', () => {
  const owner = createMember('a')
  owner.markSent('b', SNAPSHOT, 0)
  owner.markUnchanged('1-2-bbbbbbbb', 900)
  assert.deepEqual(owner.reportAsOwner(1_000).lagsMs, { b: 1_000 })
  owner.markUnchanged(SNAPSHOT, 900)
  assert.deepEqual(owner.reportAsOwner(1_000).lagsMs, { b: 100 })
})

test('a replica counts as fresh and complete only for a snapshot that it has, and a time of its own clock', () => {
  const report = (snapshot: string, run: string, isClosed: boolean) => {
    const replica = createSavedReplica()
    const request = { ...createMember('a').askPromise('b', false), snapshot, equal: { run, atMs: 0 }, isClosed }
    replica.promise('a', request, [SNAPSHOT], 0)
    const { stale, closedVersion } = replica.reportAsReplica([SNAPSHOT], 0)
    return { stale, closedVersion }
  }
  assert.deepEqual(report(SNAPSHOT, 'b', true), { stale: false, closedVersion: 5 })
  assert.deepEqual(report('1-2-bbbbbbbb', 'b', true), { stale: true, closedVersion: 0 })
  assert.deepEqual(report(SNAPSHOT, 'before its reboot', false), { stale: true, closedVersion: 0 })
})

test('an owner that has shut down serves again only without standbys, which believe that they have all its data', () => {
  const owner = createMember('a')
  owner.close()
  owner.renewed({ ...RECORD, version: 6 }, 24_000, 0)
  assert.equal(owner.deadlineMs(), -Infinity)
  owner.renewed({ ...RECORD, version: 7, copies: [] }, 24_000, 0)
  assert.equal(owner.deadlineMs(), Infinity)
})
