import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Node, NodeRole, NodeState } from '../../../../proto/gen/objects.ts'
import { demotionRefusal, removalKeepsQuorum, removalRefusal } from '../../../../src/manager/membership/index.ts'
import type { MemberStatus } from '../../../../src/manager/raft/contract.ts'

/** `m1*` leads, `m2-` does not respond, `m3?` is a learner. */
function members(text: string): readonly MemberStatus[] {
  return text.split(' ').map((each) => {
    const nodeId = each.replaceAll(/[*?-]/g, '')
    return {
      raftId: Number(nodeId.slice(1)),
      nodeId,
      address: `${nodeId}:2377`,
      raftPort: 7946,
      voter: !each.includes('?'),
      leader: each.includes('*'),
      reachable: !each.includes('-'),
      matchIndex: 0,
    }
  })
}

const manager = (id: string, state: NodeState = NodeState.READY): Node =>
  Node.fromPartial({ id, role: NodeRole.MANAGER, spec: { desiredRole: NodeRole.MANAGER }, status: { state } })
const worker = (id: string, state: NodeState): Node =>
  Node.fromPartial({ id, spec: { desiredRole: NodeRole.WORKER }, status: { state } })

describe('a removal keeps the quorum', () => {
  for (const [group, removed, keeps] of [
    ['m1* m2 m3', 2, true],
    ['m1* m2- m3', 2, true],
    ['m1* m2- m3', 3, false],
    ['m1* m2', 2, true],
    ['m1* m2-', 1, false],
    ['m1*', 1, false],
    ['m1* m2? m3?', 1, false],
    ['m1* m2 m3- m4- m5', 1, false],
    ['m1* m2 m3- m4- m5', 3, true],
  ] as const) {
    test(`removing m${String(removed)} from ${group} ${keeps ? 'keeps' : 'loses'} the quorum`, () =>
      assert.equal(removalKeepsQuorum(members(group), removed), keeps))
  }
})

describe('a demotion', () => {
  const refusal = (group: string, id: string, nodes: readonly string[]): string | undefined =>
    demotionRefusal(
      manager(id),
      nodes.map((each) => manager(each)),
      members(group),
    )?.message

  test('the demotion of the last manager is refused', () => {
    assert.equal(refusal('m1*', 'm1', ['m1']), 'attempting to demote the last manager of the swarm')
  })
  test('the demotion of the last voter is refused while the other manager is still a learner', () => {
    assert.equal(refusal('m1* m2?', 'm1', ['m1', 'm2']), 'attempting to demote the last manager of the swarm')
  })
  test('the demotion that would cost the quorum is refused', () => {
    assert.equal(
      refusal('m1* m2- m3', 'm3', ['m1', 'm2', 'm3']),
      "can't remove member from the raft: this would result in a loss of quorum",
    )
  })
  test('the demotion of a manager that is down, or of the leader, goes through', () => {
    assert.equal(refusal('m1* m2- m3', 'm2', ['m1', 'm2', 'm3']), undefined)
    assert.equal(refusal('m1* m2 m3', 'm1', ['m1', 'm2', 'm3']), undefined)
  })
})

describe('the removal of a node', () => {
  const refusal = (node: Node, group: string, force: boolean): string | undefined =>
    removalRefusal(node, members(group), force)?.message

  test('the removal of a node that is up is refused unless forced', () => {
    assert.equal(refusal(worker('w1', NodeState.READY), 'm1*', false), "node w1 is not down and can't be removed")
    assert.equal(refusal(worker('w1', NodeState.READY), 'm1*', true), undefined)
    assert.equal(refusal(worker('w1', NodeState.DOWN), 'm1*', false), undefined)
  })

  test('the removal of a node that is a manager is refused, forced or not, while it takes part', () => {
    const message =
      'node m2 is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal'
    assert.equal(refusal(manager('m2'), 'm1* m2 m3', false), message)
    assert.equal(refusal(manager('m2'), 'm1* m2 m3', true), message)
    assert.equal(refusal(manager('m2', NodeState.DOWN), 'm1* m2- m3', false), message)
  })

  test('the removal of a node that is a lost manager can be forced if the quorum remains', () => {
    assert.equal(refusal(manager('m2', NodeState.DOWN), 'm1* m2- m3', true), undefined)
    assert.match(refusal(manager('m2', NodeState.DOWN), 'm1* m2- m3- m4- m5', true) ?? '', /loss of quorum/)
  })
})
