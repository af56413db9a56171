/** When a task stays with its data, follows it, or may leave it behind. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeState, OperationPhase, TaskState, type Volume } from '../../../../proto/gen/objects.ts'
import { permitEmptyStart } from '../../../../src/manager/volumes/leaving.ts'
import { affectsTasks, standingOf, type VolumeStanding } from '../../../../src/manager/volumes/standing.ts'
import { node, service, storeWith, task, volume, type World } from './world.ts'

const db = service('db')
const labelled = (policy: string) => service('db', { labels: { 'essaim.volume.move': policy } })
const data = (more: Parameters<typeof volume>[2] = {}): Volume => volume('data@a', { db: [1] }, more)
const running = task(db, 1, { nodeId: 'a', volumeIds: ['data@a'] })
const starting = task(db, 1, { ...running, status: { state: TaskState.PREPARING } })
const moving = (phase: OperationPhase): Volume => data({ operation: { id: 'move', nodeId: 'b', phase } })
const permitted = (serviceName: string): Volume =>
  data({
    claims: [
      { serviceName: 'web', slots: [1] },
      { serviceName, slots: [1], mayLeave: true },
    ],
  })
const DRAINED = [node('a', { drained: true })]
const UNMOVABLE = [data({ unmovable: 'there is no other node' })]

const STANDINGS: readonly (readonly [string, World, VolumeStanding])[] = [
  ['without volumes', { tasks: [task(db, 1, { nodeId: 'a' })] }, 'free'],
  ['on a node that is down', { nodes: [node('a', { state: NodeState.DOWN })] }, 'anchored'],
  ['on a drained node, whose volume can follow', { nodes: DRAINED }, 'anchored'],
  ['on a drained node, whose volume cannot follow', { nodes: DRAINED, volumes: UNMOVABLE }, 'stranded'],
  [
    'against a constraint, whose volume cannot follow',
    { services: [service('db', { constraints: ['node.id==b'] })], volumes: UNMOVABLE },
    'stranded',
  ],
  ['that need not leave, whose volume cannot move', { volumes: UNMOVABLE }, 'anchored'],
  ['whose volume is being copied', { volumes: [moving(OperationPhase.PREPARING)] }, 'moving'],
  ['whose volume waits for its last copy', { volumes: [moving(OperationPhase.STOPPING)] }, 'without-data'],
  [
    'that waits on the target of a move',
    { tasks: [{ ...starting, nodeId: 'b' }], volumes: [moving(OperationPhase.STOPPING)] },
    'anchored',
  ],
  ['on another node than its volume', { tasks: [{ ...starting, nodeId: 'b' }] }, 'without-data'],
  ['whose volume was removed', { volumes: [] }, 'without-data'],
  ['that runs on a missing volume', { volumes: [data({ missing: true })] }, 'anchored'],
  ['that would start on a missing volume', { tasks: [starting], volumes: [data({ missing: true })] }, 'without-data'],
  ['that runs on older data', { volumes: [data({ missing: true, setBack: true })] }, 'without-data'],
  ['of a global service', { tasks: [{ ...running, slot: 0 }] }, 'free'],
  ['of a cache', { services: [labelled('cache')] }, 'free'],
  ['with the label "empty" and its permission', { services: [labelled('empty')], volumes: [permitted('db')] }, 'free'],
  ['with the label "empty" whose permission is used up', { services: [labelled('empty')] }, 'anchored'],
  [
    'with the label "empty" and the permission of another service',
    { services: [labelled('empty')], volumes: [permitted('other')] },
    'anchored',
  ],
  ['with the permission, but no longer the label', { volumes: [permitted('db')] }, 'anchored'],
]

for (const [what, world, expected] of STANDINGS)
  test(`a task ${what} is ${expected}`, async () => {
    const store = await storeWith({ services: [db], volumes: [data()], ...world })
    assert.equal(
      store.view((view) => standingOf(view, world.tasks?.[0] ?? running)),
      expected,
    )
  })

const waiting = (more: Parameters<typeof task>[2] = {}, slot = 1) => ({
  tasks: [task(db, slot, { volumeNodeId: 'a', ...more })],
})

for (const [when, world, isPermitted] of [
  ['its node is down', { nodes: [node('a', { state: NodeState.DOWN })] }, true],
  ['it is missing', { volumes: [volume('data@a', { db: [1], web: [1] }, { missing: true })] }, true],
  ['its task waits for its node', waiting(), true],
  ['its task runs', { tasks: [{ ...running, volumeNodeId: 'a' }] }, false],
  ['only a former task has waited', waiting({ desiredState: TaskState.SHUTDOWN }), false],
  ['another slot waits for its node', waiting({}, 2), false],
  ['its slot waits for another node', waiting({ volumeNodeId: 'b' }), false],
  ['the service had the label before', { ...waiting(), services: [labelled('empty')] }, false],
] as const)
  test(`the label "empty" ${isPermitted ? 'lets' : 'does not let'} a slot leave its volume if ${when}`, async () => {
    const store = await storeWith({ services: [db], volumes: [volume('data@a', { db: [1], web: [1] })], ...world })
    await store.update((view) => void permitEmptyStart(view, labelled('empty')))
    const claims = store.view((view) => view.get('volume', 'data@a')!.claims)
    assert.deepEqual(
      claims.filter(({ mayLeave }) => mayLeave).map(({ serviceName }) => serviceName),
      isPermitted ? ['db'] : [],
    )
  })

test('the loops look at the tasks of a volume after each change that matters, but not after a new size', () => {
  const affects = (object: Volume): boolean =>
    affectsTasks({ kind: 'volume', type: 'update', object, previous: data() })
  assert.equal(affects(data({ sizeBytes: 5 })), false)
  for (const changed of [data({ missing: true }), permitted('db'), moving(OperationPhase.PREPARING), ...UNMOVABLE])
    assert.ok(affects(changed))
})
