import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeState, OperationPhase, TaskState, type Task, type VolumeOperation } from '../../../../proto/gen/objects.ts'
import { cancelMove } from '../../../../src/manager/control/volumes.ts'
import { isObsolete } from '../../../../src/manager/volumes/loop.ts'
import { groupOf, planMove } from '../../../../src/manager/volumes/moves.ts'
import { decidePhase } from '../../../../src/manager/volumes/phases.ts'
import { node, service, storeWith, task, volume, type World } from './world.ts'

const db = service('db')
const own = volume('data@a', { db: [1] })
const DOWN = { state: NodeState.DOWN }
const failure = (nodeId: string, atMs: number) => ({
  operationId: 'o',
  nodeId,
  reason: 'no space',
  atMs,
  cancelled: false,
})
const large = ['db', 'web'].map((name) => service(name, { memoryBytes: 60 }))

const PLANS: Readonly<Record<string, readonly [World, RegExp]>> = {
  'a volume moves to the node with the fewest tasks': [{ tasks: [task(service('web'), 1, { nodeId: 'b' })] }, /^c$/],
  'a volume does not move onto one of the same name': [{ volumes: [own, volume('data@b')] }, /^c$/],
  'a volume avoids a node on which its move has just failed': [
    { volumes: [{ ...own, failures: [failure('b', 99_000)] }] },
    /^c$/,
  ],
  'a volume tries a node again a minute after a failure': [
    { volumes: [{ ...own, failures: [failure('b', 0), failure('c', 99_000)] }] },
    /^b$/,
  ],
  'a volume does not move to a node of an earlier version': [
    { nodes: [node('b', { description: { featureLevel: 5 } })] },
    /^c$/,
  ],
  'a volume that a plain container uses stays': [
    { volumes: [{ ...own, hasContainers: true }] },
    /a container that belongs to no service/,
  ],
  'a volume that a global service uses stays': [
    { services: [db, service('agent')], volumes: [volume('data@a', { db: [1], agent: [0] })] },
    /the global service agent/,
  ],
  'a volume with the label never stays': [
    { volumes: [{ ...own, labels: { 'essaim.volume.move': 'never' } }] },
    /volume data has the label/,
  ],
  'a volume that is named after its node stays': [
    { services: [service('db', { sources: ['data-{{.Node.ID}}'] })], volumes: [volume('data-a@a', { db: [1] })] },
    /depends on its node/,
  ],
  'a volume stays if no node has room for all its tasks together': [
    { services: large, tasks: large.map((each) => task(each, 1)), volumes: [volume('data@a', { db: [1], web: [1] })] },
    /b: insufficient memory; c: insufficient memory/,
  ],
  'no task is stopped for a move while the only target is reconnecting': [
    { nodes: [node('b', DOWN), node('c', { state: NodeState.UNKNOWN })] },
    /^undecided$/,
  ],
}

for (const [sentence, [world, expected]] of Object.entries(PLANS))
  test(sentence, async () => {
    const store = await storeWith({ services: [db], volumes: [own], ...world })
    const plan = store.view((view) => planMove(view, groupOf(view, world.volumes?.[0] ?? own), 100_000))
    assert.match(plan.kind === 'move' ? plan.target.id : plan.kind === 'impossible' ? plan.reason : plan.kind, expected)
  })

test('volumes move together if slots connect them, even through a removed service', async () => {
  const volumes = [
    own,
    volume('up@a', { db: [1], gone: [1] }),
    volume('log@a', { gone: [1] }),
    volume('other@a', { gone: [2] }),
  ]
  const store = await storeWith({ services: [service('db', { sources: ['data', 'up'] })], volumes })
  assert.deepEqual(
    store.view((view) => groupOf(view, own).volumes.map(({ name }) => name)),
    ['data', 'up', 'log'],
  )
})

const running = task(db, 1, { nodeId: 'a', volumeIds: [own.id] })
const onTarget = (state: TaskState): Task =>
  task(db, 1, { nodeId: 'b', volumeIds: [own.id], status: { state, error: 'no image', appliedAtMs: 1 } })
const MOVE = {
  id: 'move',
  nodeId: 'b',
  done: true,
  kind: { $case: 'move', value: { automatic: false, privileged: false } },
} as const

const PHASES: Readonly<Record<string, readonly [Partial<VolumeOperation>, World, RegExp]>> = {
  'a copied volume waits until the new task is prepared': [
    {},
    { tasks: [running, onTarget(TaskState.PREPARING)] },
    /wait/,
  ],
  'the tasks of a copied volume stop when the new task is prepared': [
    {},
    { tasks: [running, onTarget(TaskState.READY)] },
    /"phase":1/,
  ],
  'a move ends if the target rejects the new task': [
    {},
    { tasks: [running, onTarget(TaskState.REJECTED)] },
    /cannot start on node b: no image/,
  ],
  'the move for a drain ends when the node is active again': [
    { kind: { $case: 'move', value: { automatic: true, privileged: false } } },
    {},
    /"cancelled":true/,
  ],
  'the last copy waits for the lock of the owner': [{ phase: OperationPhase.STOPPING, done: false }, {}, /wait/],
  'a fenced operation does not wait for its owner': [
    { phase: OperationPhase.STOPPING, done: false, fenced: true },
    { nodes: [node('a', DOWN)] },
    /"phase":2/,
  ],
  'a complete copy is committed although the owner has just failed': [
    { phase: OperationPhase.FINISHING },
    { nodes: [node('a', DOWN)] },
    /commit/,
  ],
  'a complete copy is not committed to a target that is down': [
    { phase: OperationPhase.FINISHING },
    { nodes: [node('b', DOWN)] },
    /abort/,
  ],
}

for (const [sentence, [fields, world, expected]] of Object.entries(PHASES))
  test(sentence, async () => {
    const moving = volume('data@a', { db: [1] }, { operation: { ...MOVE, ...fields } })
    const store = await storeWith({ services: [db], volumes: [moving], ...world })
    assert.match(
      JSON.stringify(store.view((view) => decidePhase(view, moving.operation as VolumeOperation, [moving]))),
      expected,
    )
  })

test('a volume without claims is not forgotten with its owner or its data while another node has a copy', async () => {
  const store = await storeWith({})
  const areObsolete = (nodeId: string): readonly boolean[] => {
    const replication = { copies: [{ nodeId }] }
    const lost = [volume('data@gone', {}, { replication }), volume('data@a', {}, { replication, missing: true })]
    return lost.map((each) => store.view((view) => isObsolete(view, each)))
  }
  assert.deepEqual(areObsolete('b'), [false, false])
  assert.deepEqual(areObsolete('removed'), [true, true])
})

test('a restore and a conversion can be cancelled, but a failover cannot', async () => {
  const cancel = async ($case: 'restore' | 'convert' | 'takeover') => {
    const busy = volume('data@a', {}, { operation: { id: 'o', nodeId: 'a', kind: { $case, value: {} } } })
    const store = await storeWith({ volumes: [busy] })
    await store.update((view) => cancelMove(view, view.get('volume', busy.id)!, 0))
    return store.view((view) => view.get('volume', busy.id)?.operation)
  }
  assert.deepEqual([await cancel('restore'), await cancel('convert')], [undefined, undefined])
  await assert.rejects(cancel('takeover'), { code: 'volume-not-moving' })
})
