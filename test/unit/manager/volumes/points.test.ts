import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StartRestoreRequest } from '../../../../proto/gen/backup.ts'
import {
  NodeState,
  PointGoal,
  PointResult,
  PointState,
  RestorePoint,
  type DeepPartial,
  type PointOrder,
} from '../../../../proto/gen/objects.ts'
import { startRestore } from '../../../../src/manager/backup/restores.ts'
import type { WriteView } from '../../../../src/manager/store/index.ts'
import { volumesOfOperation } from '../../../../src/manager/volumes/operations.ts'
import { computeOrigin } from '../../../../src/manager/volumes/origin.ts'
import { decidePhase } from '../../../../src/manager/volumes/phases.ts'
import {
  carryOrder,
  endPointOrder,
  followPoint,
  holdsStart,
  orderPoint,
  writePointResult,
} from '../../../../src/manager/volumes/points.ts'
import { listCompanions } from '../../../../src/manager/volumes/writers.ts'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { node, service, storeWith, volume, type World } from './world.ts'

const data = volume('data@a', { db: [1] })
const code = (expected: string) => (error: unknown) => hasCode(error, expected)
const pointOf = (of = data, nodeId = of.nodeId) => RestorePoint.fromPartial({ id: 'p', nodeId, volume: of })
const restore = (view: WriteView, ...points: readonly RestorePoint[]) =>
  startRestore(view, { ...StartRestoreRequest.create(), points }, { node: undefined, newId: () => 'restore', nowMs: 0 })

test('a volume has no origin if no service has used it', async () => {
  const current = await storeWith({})
  assert.equal(
    current.view((view) => computeOrigin(view, volume('plain@a'))),
    undefined,
  )
})

test('a volume keeps its constraints while its services are removed one by one', async () => {
  const constraints = ['node.role==manager']
  const store = await storeWith({ services: [service('db', { constraints }), service('tool')] })
  let shared = volume('data@a', { db: [1], tool: [1] })
  await store.update((view) => {
    for (const name of ['db', 'tool']) {
      shared = { ...shared, origin: computeOrigin(view, shared) }
      view.remove('service', name)
    }
    assert.deepEqual(computeOrigin(view, shared)?.constraints, constraints)
  })
})

test("only the owner's first final response to the current goal counts", async () => {
  const store = await storeWith({ volumes: [data] })
  await store.update((view) => {
    const respond = (from: string, goal: PointGoal, state: PointState): string => {
      writePointResult(view, node(from), {
        volumeId: data.id,
        pointId: 'p',
        goal,
        result: PointResult.create({ state }),
      })
      return followPoint(view, data.id, 'p').state
    }
    orderPoint(view, [data], { id: 'p', goal: PointGoal.TAKE, release: 'shop/1' })
    assert.equal(respond('b', PointGoal.TAKE, PointState.TAKEN), 'working')
    assert.equal(respond('a', PointGoal.PREPARE, PointState.FAILED), 'working')
    assert.equal(respond('a', PointGoal.TAKE, PointState.TAKEN), 'taken')
    assert.equal(respond('a', PointGoal.TAKE, PointState.FAILED), 'taken')
  })
})

test('a restore on two nodes ends for both when one goes down', async () => {
  const files = volume('files@b', { web: [1] })
  const store = await storeWith({ volumes: [data, files] })
  await store.update((view) => {
    restore(view, pointOf(data), pointOf(files))
    const decide = () =>
      decidePhase(view, view.get('volume', data.id)!.operation!, volumesOfOperation(view, 'restore')).type
    assert.equal(decide(), 'wait')
    view.update('node', { ...view.get('node', 'b')!, status: node('b', { state: NodeState.DOWN }).status })
    assert.equal(decide(), 'abort')
  })
})

test('a point replaces no volume of another name, and does not part the volumes of a task', async () => {
  const log = volume('log@a', { db: [1] })
  const store = await storeWith({ volumes: [data, log], services: [service('db', { sources: ['data', 'log'] })] })
  await assert.rejects(
    store.update((view) => restore(view, pointOf({ ...data, name: 'mine' }))),
    code('bad-restore'),
  )
  await assert.rejects(
    store.update((view) => restore(view, pointOf(data, 'b'))),
    code('restore-node'),
  )
  await store.update((view) => restore(view, pointOf(data, 'b'), pointOf(log, 'b')))
})

type Fields = NonNullable<Parameters<typeof volume>[2]>

const ORDER = { id: 'p', goal: PointGoal.TAKE, release: 'shop/1' }
const MOVE = { id: 'o', nodeId: 'b', dataId: 'moved', kind: { $case: 'move', value: {} } } as const
const RESTORE = { ...MOVE, kind: { $case: 'restore', value: {} } } as const

const ordered = (order: DeepPartial<PointOrder>, more: Fields = {}) =>
  volume('data@a', {}, { pointOrder: { ...ORDER, release: 1, nodeId: 'a', dataId: data.dataId, ...order }, ...more })

const PROGRESS: readonly (readonly [string, World, string])[] = [
  ['whose node is down', { nodes: [node('a', { state: NodeState.DOWN })], volumes: [ordered({})] }, 'failed'],
  ['that was never created', { volumes: [ordered({ dataId: '' }, { dataId: '' })] }, 'failed'],
  ['whose data is missing', { volumes: [ordered({}, { missing: true })] }, 'failed'],
  ['that is being removed', { volumes: [ordered({}, { removing: true })] }, 'failed'],
  ['that is being restored', { volumes: [ordered({}, { operation: RESTORE })] }, 'failed'],
  ['that is moving', { volumes: [ordered({}, { operation: MOVE })] }, 'working'],
  [
    'that has only the point of another order',
    { volumes: [ordered({ id: 'other', result: { state: PointState.TAKEN } })] },
    'failed',
  ],
  [
    'that was compared before its data was replaced',
    { volumes: [ordered({ dataId: 'earlier', result: { state: PointState.UNCHANGED } })] },
    'failed',
  ],
  ['that has not changed', { volumes: [ordered({ result: { state: PointState.UNCHANGED } })] }, 'unchanged'],
  ['that has changed', { volumes: [ordered({ result: { state: PointState.CHANGED } })] }, 'changed'],
]

for (const [which, world, expected] of PROGRESS)
  test(`the order of a point for a volume ${which} has the state ${expected}`, async () => {
    const store = await storeWith(world)
    assert.equal(store.view((view) => followPoint(view, data.id, 'p')).state, expected)
  })

test('a point that was taken is not ordered again, and the end of another order leaves it', async () => {
  const store = await storeWith({ volumes: [ordered({ result: { state: PointState.TAKEN } })] })
  await store.update((view) => {
    orderPoint(view, [data], ORDER)
    endPointOrder(view, [data.id], 'other')
    assert.equal(followPoint(view, data.id, 'p').state, 'taken')
  })
})

for (const [what, pointId, state, more] of [
  ['a point of an earlier order', 'earlier', PointState.TAKEN, {}],
  ['a failure that the lock of a move has caused', 'p', PointState.FAILED, { operation: MOVE }],
] as const)
  test(`${what} does not end an order`, async () => {
    const store = await storeWith({ volumes: [ordered({}, more)] })
    const report = { volumeId: data.id, pointId, goal: PointGoal.TAKE, result: PointResult.create({ state }) }
    await store.update((view) => writePointResult(view, node('a'), report))
    assert.equal(store.view((view) => followPoint(view, data.id, 'p')).state, 'working')
  })

test('only a required point that is still to be taken from the current data holds the start of new code', async () => {
  const holds = async (change: DeepPartial<PointOrder>): Promise<boolean> => {
    const store = await storeWith({ volumes: [ordered({ goal: PointGoal.TAKE_AT_START, required: true, ...change })] })
    return store.view((view) => holdsStart(view, data.id, 'p'))
  }
  assert.equal(await holds({}), true)
  const taken = { result: { state: PointState.TAKEN } }
  for (const change of [{ id: 'other' }, { dataId: 'earlier' }, { goal: PointGoal.TAKE }, { required: false }, taken])
    assert.equal(await holds(change), false, JSON.stringify(change))
})

for (const [what, order, operation, expected] of [
  [
    'an order follows a move, and begins again',
    { result: { state: PointState.READY } },
    MOVE,
    ['b', PointState.WORKING],
  ],
  [
    'an order that has failed stays failed after a move',
    { result: { state: PointState.FAILED } },
    MOVE,
    ['b', PointState.FAILED],
  ],
  [
    'a point stays on the node that has taken it',
    { result: { state: PointState.TAKEN } },
    MOVE,
    ['a', PointState.TAKEN],
  ],
  ['a comparison does not follow a move', { goal: PointGoal.COMPARE, result: {} }, MOVE, ['a', PointState.WORKING]],
  ['an order does not pass to restored data', { result: {} }, RESTORE, ['a', PointState.WORKING]],
] as const)
  test(what, () => {
    const carried = carryOrder(ordered(order, { operation }))
    assert.deepEqual([carried?.nodeId, carried?.result?.state], expected)
  })

test("a restore takes along the other volumes of the volume's slot, but not those of other slots", async () => {
  const db = service('db', { sources: ['data-{{.Task.Slot}}', 'log-{{.Task.Slot}}'], replicas: 2 })
  const volumes = [1, 2].flatMap((slot) => ['data', 'log'].map((name) => volume(`${name}-${slot}@a`, { db: [slot] })))
  const store = await storeWith({ services: [db], volumes })
  assert.deepEqual(
    store.view((view) => listCompanions(view, volumes[0]!).map(({ name }) => name)),
    ['log-1'],
  )
})
