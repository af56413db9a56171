import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { AssignmentChange, Assignments } from '../../../proto/gen/dispatcher.ts'
import { Network, Secret, Task } from '../../../proto/gen/objects.ts'
import { AssignmentSet } from '../../../src/worker/state/assignment-set.ts'

const task = (id: string, removed = false): AssignmentChange => ({
  removed,
  item: { $case: 'task', value: Task.fromPartial({ id }) },
})
const secret = (id: string): AssignmentChange => ({
  removed: false,
  item: { $case: 'secret', value: Secret.fromPartial({ id }) },
})
const network = (id: string, removed = false): AssignmentChange => ({
  removed,
  item: { $case: 'network', value: Network.fromPartial({ id }) },
})
const endpoint = (taskId: string, networkId: string): AssignmentChange => ({
  removed: false,
  item: {
    $case: 'endpoint',
    value: {
      taskId,
      networkId,
      serviceId: 's',
      nodeId: 'w1',
      address: '10.0.0.2/24',
      name: '',
      aliases: [],
      serving: true,
      hostnames: [],
      otherSubnets: [],
      stack: '',
    },
  },
})

const frame = (
  sequence: number,
  storeIndex: number,
  changes: readonly AssignmentChange[],
  rest: Partial<Assignments> = {},
): Assignments => ({
  complete: sequence === 1,
  sequence,
  storeIndex,
  changes,
  last: true,
  ...rest,
})

test('a complete set in several frames replaces the old one at its last frame', () => {
  const set = new AssignmentSet()
  set.take(frame(1, 5, [task('old'), secret('s1')]))
  set.sessionStarted()
  assert.equal(set.take(frame(1, 6, [task('a')], { last: false })).verdict, 'partial')
  assert.deepEqual([...set.items.tasks.keys()], ['old'])
  const taken = set.take(frame(2, 6, [task('b')], { complete: true }))
  assert.equal(taken.verdict, 'taken')
  assert.deepEqual([...set.items.tasks.keys()], ['a', 'b'])
  assert.equal(set.items.secrets.size, 0)
  assert.ok(taken.changes.some((change) => change.key === 'old' && change.removed))
})

test('an older set is refused, and nothing changes', () => {
  const set = new AssignmentSet()
  set.take(frame(1, 10, [task('a')]))
  set.sessionStarted()
  assert.equal(set.take(frame(1, 9, [])).verdict, 'stale')
  assert.deepEqual([...set.items.tasks.keys()], ['a'])
})

test('the index seen by an earlier process is respected', () => {
  const set = new AssignmentSet({ seenStoreIndex: 100 })
  assert.equal(set.take(frame(1, 99, [])).verdict, 'stale')
  assert.equal(set.take(frame(1, 100, [])).verdict, 'taken')
})

test('a missing frame is a gap', () => {
  const set = new AssignmentSet()
  set.take(frame(1, 1, []))
  assert.equal(set.take(frame(3, 2, [task('a')])).verdict, 'gap')
  assert.equal(set.items.tasks.size, 0)
})

test('a session that does not begin with a complete set is a gap', () => {
  assert.equal(new AssignmentSet().take(frame(1, 1, [], { complete: false })).verdict, 'gap')
})

test('increments add and remove', () => {
  const set = new AssignmentSet()
  set.take(frame(1, 1, [task('a')]))
  const taken = set.take(frame(2, 2, [task('a', true), task('b')]))
  assert.deepEqual([...set.items.tasks.keys()], ['b'])
  assert.ok(taken.verdict === 'taken' && !taken.networkChanged)
})

test('removing a network removes its endpoints', () => {
  const set = new AssignmentSet()
  set.take(frame(1, 1, [network('n1'), network('n2'), endpoint('t1', 'n1'), endpoint('t1', 'n2')]))
  const taken = set.take(frame(2, 2, [network('n1', true)]))
  assert.deepEqual([...set.items.endpoints.keys()], ['t1/n2'])
  assert.ok(taken.verdict === 'taken' && taken.networkChanged)
})
