import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Node, NodeRole, NodeState } from '../../../../proto/gen/objects.ts'
import { planHandover, planRoles } from '../../../../src/manager/membership/index.ts'
import type { MemberStatus } from '../../../../src/manager/raft/contract.ts'

const SELF = 1

function member(raftId: number, more: Partial<MemberStatus> = {}): MemberStatus {
  const nodeId = `n${String(raftId)}`
  return {
    raftId,
    nodeId,
    address: `${nodeId}:2377`,
    raftPort: 7946,
    voter: true,
    leader: raftId === SELF,
    reachable: true,
    matchIndex: 0,
    ...more,
  }
}

function node(id: string, desired: 'worker' | 'manager', role: 'worker' | 'manager'): Node {
  const number = (name: string): NodeRole => (name === 'manager' ? NodeRole.MANAGER : NodeRole.WORKER)
  const manager = role === 'manager' ? { raftId: Number(id.slice(1)), address: `${id}:2377` } : undefined
  return Node.fromPartial({
    id,
    spec: { desiredRole: number(desired) },
    role: number(role),
    ...(manager ? { manager } : {}),
  })
}

const steps = (nodes: readonly Node[], members: readonly MemberStatus[]): readonly string[] =>
  planRoles(nodes, members, SELF).map((step) => ('nodeId' in step ? `${step.kind} ${step.nodeId}` : step.kind))

const self = node('n1', 'manager', 'manager')

describe('planned role changes', () => {
  test('no role change is planned when all nodes have their desired role', () => {
    assert.deepEqual(
      steps([self, node('n2', 'manager', 'manager'), node('w', 'worker', 'worker')], [member(1), member(2)]),
      [],
    )
  })
  test('a promoted worker first gets the role, for its next certificate', () => {
    assert.deepEqual(steps([self, node('n2', 'manager', 'worker')], [member(1)]), ['set-role n2'])
  })
  test('a promoted worker becomes a voter after it has joined', () => {
    assert.deepEqual(steps([self, node('n2', 'manager', 'manager')], [member(1), member(2, { voter: false })]), [
      'promote-learner n2',
    ])
    assert.deepEqual(
      steps([self, node('n2', 'manager', 'manager')], [member(1), member(2, { voter: false, reachable: false })]),
      [],
    )
  })
  test('a changed manager address is stored for the agents', () => {
    const moved = planRoles(
      [self, node('n2', 'manager', 'manager')],
      [member(1), member(2, { address: 'elsewhere:2377' })],
      SELF,
    )
    assert.deepEqual(moved, [{ kind: 'note-address', nodeId: 'n2', raftId: 2, address: 'elsewhere:2377' }])
  })
  test('a demoted manager leaves the group before it loses the role', () => {
    const demoted = node('n2', 'worker', 'manager')
    assert.deepEqual(steps([self, demoted], [member(1), member(2)]), ['remove-member n2'])
    assert.deepEqual(steps([self, demoted], [member(1)]), ['set-role n2'])
  })
  test('a demoted leader first transfers the leadership, if possible', () => {
    const demoted = node('n1', 'worker', 'manager')
    assert.deepEqual(steps([demoted, node('n2', 'manager', 'manager')], [member(1), member(2)]), ['transfer'])
    assert.deepEqual(
      steps([demoted, node('n2', 'manager', 'manager')], [member(1), member(2, { reachable: false })]),
      [],
    )
  })
  test('a demotion that would cost the quorum waits', () => {
    const nodes = [self, node('n2', 'manager', 'manager'), node('n3', 'worker', 'manager')]
    assert.deepEqual(steps(nodes, [member(1), member(2, { reachable: false }), member(3)]), [])
  })
  test('a member whose node is gone leaves the group', () => {
    assert.deepEqual(steps([self, node('n2', 'manager', 'manager')], [member(1), member(2), member(3)]), [
      'remove-member n3',
    ])
  })
})

test('a leader whose node is down hands over to a reachable manager whose node is ready, and only then', () => {
  const { DOWN, READY } = NodeState
  const plan = (...states: readonly NodeState[]) =>
    planHandover(
      (id) => Node.fromPartial({ status: { state: states[Number(id.slice(1)) - 1] ?? READY } }),
      [member(1), member(2, { reachable: false }), member(3), member(4, { matchIndex: 9 })],
      SELF,
    )
  assert.deepEqual(plan(DOWN, READY, READY, READY), [{ kind: 'transfer', raftId: 4 }])
  assert.deepEqual(plan(DOWN, READY, DOWN, DOWN), [])
  assert.deepEqual(plan(READY, DOWN, READY, READY), [])
})
