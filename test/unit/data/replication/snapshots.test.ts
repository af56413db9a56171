import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as plan from '../../../../src/shared/replication/index.ts'

const A = '0-9-aaaaaaaa'
const B = '0-10-bbbbbbbb'
const C = '1-1-cccccccc'
const D = '1-2-dddddddd'

test('a snapshot is sent as the difference from the newest one that both nodes have', () => {
  assert.deepEqual(plan.planTransfer(D, [A, B, C], [B, A]), { snapshot: D, parent: B })
})

test('a snapshot is sent in full if the nodes have none in common, and not at all if the replica has it', () => {
  assert.deepEqual(plan.planTransfer(D, [C], [A]), { snapshot: D, parent: undefined })
  assert.equal(plan.planTransfer(D, [C], [D]), undefined)
})

test('the owner keeps its newest snapshot, and those that a replica may have', () => {
  assert.deepEqual(plan.planOwnerPruning([A, B, C, D], [A]), [B, C])
})

test('a replica deletes only snapshots that are older than a confirmed one that it has', () => {
  assert.deepEqual(plan.planReplicaPruning([A, C, D], C), [A])
  assert.deepEqual(plan.planReplicaPruning([A, B], C), [])
})

test('the volumes of a task fail over to the newest moment that the replica has of all of them', () => {
  assert.deepEqual(
    plan.findCommonMoment([
      [A, B, C],
      ['3-1-aaaaaaaa', '3-2-bbbbbbbb'],
    ]),
    [B, '3-2-bbbbbbbb'],
  )
  assert.equal(plan.findCommonMoment([[A], ['0-9-eeeeeeee']]), undefined)
})

test('a new snapshot is newer than all that exist', () => {
  assert.equal(plan.nameNextSnapshot([A, B], 0, 'eeeeeeee'), '0-11-eeeeeeee')
  assert.equal(plan.nameNextSnapshot([A, B], 1, 'eeeeeeee'), '1-1-eeeeeeee')
})

test('a name that could leave the directory of the snapshots is not the name of a snapshot', () => {
  for (const name of ['..', `${A}/..`, `../${A}`, `${A}\n`, '', 7]) assert.equal(plan.isSnapshotName(name), false)
})

test('after a recovery, a new snapshot is newer than those that a replica has of the same epoch of the lost cluster', () => {
  const lost = '1-500-ffffffff'
  const next = plan.nameNextSnapshot([A], 1, 'eeeeeeee', Date.UTC(2027, 0))
  assert.ok(plan.isSnapshotName(next))
  assert.deepEqual(plan.findCommonMoment([[lost, next]]), [next])
  assert.deepEqual(plan.planReplicaPruning([lost, next], next), [lost])
})
