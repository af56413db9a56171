import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StartRestoreRequest } from '../../../../proto/gen/backup.ts'
import { NodeState, PointGoal, PointResult, PointState, RestorePoint } from '../../../../proto/gen/objects.ts'
import { startRestore } from '../../../../src/manager/backup/restores.ts'
import type { WriteView } from '../../../../src/manager/store/index.ts'
import { volumesOfOperation } from '../../../../src/manager/volumes/operations.ts'
import { computeOrigin } from '../../../../src/manager/volumes/origin.ts'
import { decidePhase } from '../../../../src/manager/volumes/phases.ts'
import { followPoint, orderPoint, writePointResult } from '../../../../src/manager/volumes/points.ts'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { node, service, storeWith, volume } from './world.ts'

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
