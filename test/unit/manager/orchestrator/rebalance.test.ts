/** Which task of a service moves when a node is added. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  Node,
  NodeAvailability,
  NodeState,
  Service,
  Task,
  TaskState,
  UpdateState,
  type UpdateStatus,
} from '../../../../proto/gen/objects.ts'
import { decideBalance, type Balance } from '../../../../src/manager/orchestrator/rebalance.ts'

interface Facts {
  /** Node of each slot, from 1 on. */
  readonly on: readonly string[]
  readonly nodes?: readonly Node[]
  readonly spread?: string
  readonly constraint?: string
  readonly status?: UpdateStatus
  readonly more?: readonly Task[]
}

const node = (id: string, zone = '', availability: NodeAvailability = NodeAvailability.ACTIVE): Node =>
  Node.fromPartial({
    id,
    spec: { annotations: { name: id, labels: { zone } }, availability },
    status: { state: NodeState.READY },
  })

const task = (slot: number, nodeId: string, state: TaskState = TaskState.RUNNING, more: object = {}): Task =>
  Task.fromPartial({
    id: `t${slot}${nodeId}`,
    serviceId: 's',
    slot,
    nodeId,
    desiredState: TaskState.RUNNING,
    status: { state },
    ...more,
  })

function decide({
  on,
  nodes = [node('a'), node('b'), node('c')],
  spread,
  constraint,
  status,
  more = [],
}: Facts): Balance {
  const placement = {
    preferences: spread === undefined ? [] : [{ spreadDescriptor: spread }],
    constraints: constraint === undefined ? [] : [constraint],
  }
  const service = Service.fromPartial({
    id: 's',
    spec: {
      rebalance: true,
      mode: { mode: { $case: 'replicated', value: { replicas: on.length } } },
      task: { placement },
    },
  })
  return decideBalance(
    { ...service, updateStatus: status },
    [...on.map((nodeId, at) => task(at + 1, nodeId)), ...more],
    nodes,
  )
}

const cases: readonly (readonly [string, Facts, Balance])[] = [
  [
    'the highest slot of the fullest node goes to the emptiest',
    { on: ['a', 'a', 'b', 'a'] },
    { kind: 'move', slot: 4, nodeId: 'c' },
  ],
  ['a service is even when one node has one task more than another', { on: ['a', 'a', 'b', 'c'] }, { kind: 'even' }],
  [
    'a drained node is sent none',
    { on: ['a', 'a', 'b'], nodes: [node('a'), node('b'), node('c', '', NodeAvailability.DRAIN)] },
    { kind: 'even' },
  ],
  [
    'no task moves to a node that the constraints exclude',
    { on: ['a', 'a', 'b'], nodes: [node('a'), node('b'), node('c', 'x')], constraint: 'node.labels.zone!=x' },
    { kind: 'even' },
  ],
  [
    'preferences keep a task in its branch',
    {
      on: ['a', 'a', 'b', 'b'],
      nodes: [node('a', 'east'), node('b', 'west'), node('c', 'west')],
      spread: 'node.labels.zone',
    },
    { kind: 'move', slot: 4, nodeId: 'c' },
  ],
  [
    'a task that does not run yet is waited for',
    { on: ['a', 'a', 'a'], more: [task(3, 'b', TaskState.STARTING)] },
    { kind: 'unsettled' },
  ],
  [
    'a service is not rebalanced during an update',
    { on: ['a', 'a', 'a'], status: { state: UpdateState.UPDATING, startedAtMs: 0, completedAtMs: 0, message: '' } },
    { kind: 'unsettled' },
  ],
  [
    'a move that its node refuses is dropped',
    {
      on: ['a', 'a', 'a'],
      more: [
        task(3, 'b', TaskState.PENDING, {
          desiredState: TaskState.READY,
          status: { state: TaskState.PENDING, error: 'no suitable node' },
        }),
      ],
    },
    { kind: 'drop', taskId: 't3b' },
  ],
]
for (const [name, facts, expected] of cases) {
  test(name, () => {
    assert.deepEqual(decide(facts), expected)
  })
}
