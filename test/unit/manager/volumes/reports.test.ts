import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import { NodeState, OperationPhase, type Volume } from '../../../../proto/gen/objects.ts'
import { AbsentVolume, FoundVolume, OperationReport } from '../../../../proto/gen/volumes.ts'
import type { WriteView } from '../../../../src/manager/store/index.ts'
import { acceptOlderData } from '../../../../src/manager/volumes/operations.ts'
import { writeAbsent, writeFound, writeProgress } from '../../../../src/manager/volumes/reports.ts'
import { dataRefusal } from '../../../../src/manager/volumes/status.ts'
import { node, service, storeWith, task, volume, type World } from './world.ts'

const db = service('db')
const own = volume('data@a', { db: [1] })
const A_IS_DOWN = [node('a', { state: NodeState.DOWN })]

async function after(world: World, report: (view: WriteView) => void): Promise<readonly Volume[]> {
  const store = await storeWith({ services: [db], ...world })
  await store.update(report)
  return store.view((view) => [...view.list('volume')])
}

const found =
  (nodeId: string, secret: string, name = 'data') =>
  (view: WriteView) =>
    writeFound(view, node(nodeId), FoundVolume.fromPartial({ name, secret, driver: { name: 'local' } }), () => 'new')
const absent =
  (nodeId: string, removed: boolean, dataId = own.dataId) =>
  (view: WriteView) =>
    writeAbsent(view, node(nodeId), AbsentVolume.fromPartial({ volumeId: own.id, dataId, removed }))
const summary = (volumes: readonly Volume[]): string =>
  volumes
    .map(
      ({ id, nodeId, claims }) =>
        `${id} on ${nodeId} for [${claims.map((claim) => `${claim.serviceName}.${claim.slots.join()}`).join()}]`,
    )
    .join('; ')

test('an adopted volume is claimed by the slots that already run on it', async () => {
  const tasks = [task(db, 1, { nodeId: 'a' }), task(db, 2, { nodeId: 'b' })]
  assert.equal(summary(await after({ tasks }, found('a', 'secret'))), 'new on a for [db.1]')
})

test('a node with the secret takes over the volume of a node that is down', async () => {
  assert.equal(
    summary(await after({ nodes: A_IS_DOWN, volumes: [own] }, found('b', 'data@a'))),
    'data@a on b for [db.1]',
  )
})

test('an older clone of a node that is down does not take over its volume', async () => {
  const world = { nodes: A_IS_DOWN, volumes: [{ ...own, generation: 1 }] }
  assert.equal(summary(await after(world, found('b', 'data@a'))), 'data@a on a for [db.1]')
})

test('a late report neither ends a set-back nor brings back one that the user has accepted', async () => {
  const lacks = (view: WriteView) =>
    writeAbsent(view, node('a'), AbsentVolume.fromPartial({ volumeId: own.id, ...own, lackedGeneration: 2 }))
  const [setBack = own] = await after({ volumes: [{ ...own, generation: 2 }] }, lacks)
  assert.deepEqual([setBack.missing, setBack.setBack], [true, true])
  assert.equal((await after({ volumes: [setBack] }, found('a', 'data@a')))[0]?.setBack, true)
  const [accepted = own] = await after({ volumes: [setBack] }, (view) =>
    acceptOlderData(view, view.get('volume', own.id)!),
  )
  assert.equal((await after({ volumes: [accepted] }, lacks))[0]?.missing, false)
})

test('the removal of a node is refused for older data, but not for missing data', async () => {
  const refusal = async (state: Partial<Volume>): Promise<string | undefined> =>
    (await storeWith({ services: [db], volumes: [{ ...own, ...state }] })).view(
      (view) => dataRefusal(view, node('a'))?.message,
    )
  assert.match((await refusal({ missing: true, setBack: true })) ?? '', /has the only copy of these volumes: data;/)
  assert.equal(await refusal({ missing: true }), undefined)
})

test('a node cannot take over a volume without its secret, or while its owner is up', async () => {
  for (const secret of ['guess', own.dataId])
    assert.equal(
      summary(await after({ nodes: A_IS_DOWN, volumes: [own] }, found('b', secret))),
      'data@a on a for [db.1]; new on b for []',
    )
  assert.equal(summary(await after({ volumes: [own] }, found('b', 'data@a'))), 'data@a on a for [db.1]')
})

test('the data from before a move is neither adopted nor current again, even on a node with a new id', async () => {
  const moved = { ...own, former: [{ nodeId: 'gone', dataId: hash('sha256', 'old'), keepAs: '', released: true }] }
  const volumes = await after({ nodes: A_IS_DOWN, volumes: [moved] }, found('b', 'old'))
  assert.deepEqual([summary(volumes), volumes[0]?.former[0]?.nodeId], ['data@a on a for [db.1]', 'b'])
})

test('an empty volume of the same name does not replace missing data', async () => {
  const volumes = await after({ volumes: [{ ...own, missing: true }] }, found('a', 'fresh'))
  assert.deepEqual(
    volumes.map(({ missing, dataId }) => [missing, dataId]),
    [[true, own.dataId]],
  )
})

test('a reported name cannot be a path, or a key of the indexes', async () => {
  for (const name of ['../x', '#db', '@a', '']) assert.deepEqual(await after({}, found('a', 'secret', name)), [])
})

test('a volume that a user removed on its node is forgotten, and one that vanished is missing', async () => {
  assert.deepEqual(await after({ volumes: [own] }, absent('a', true)), [])
  assert.equal((await after({ volumes: [own] }, absent('a', false)))[0]?.missing, true)
})

test('a report of absence has no effect if it comes from another node, or is about earlier data', async () => {
  for (const report of [absent('b', true), absent('a', true, 'earlier')])
    assert.equal((await after({ volumes: [own] }, report))[0]?.missing, false)
})

test('only the node that acts in a phase can end it', async () => {
  for (const [phase, actor] of [
    [OperationPhase.PREPARING, 'b'],
    [OperationPhase.STOPPING, 'a'],
    [OperationPhase.FINISHING, 'b'],
  ] as const)
    for (const nodeId of ['a', 'b', 'c']) {
      const moving = volume('data@a', {}, { operation: { id: 'move', nodeId: 'b', phase } })
      const report = OperationReport.fromPartial({
        volumeId: own.id,
        operationId: 'move',
        phase,
        done: true,
        dataId: hash('sha256', ''),
      })
      const [result] = await after({ volumes: [moving] }, (view) => writeProgress(view, node(nodeId), report, 0))
      assert.equal(result?.operation?.done, nodeId === actor, `node ${nodeId} in phase ${phase}`)
    }
})

test('a volume that the scheduler has stored before its first report is also claimed by the slots that already run on it', async () => {
  const web = service('web')
  const world = { services: [db, web], tasks: [task(web, 1, { nodeId: 'a' })], volumes: [{ ...own, dataId: '' }] }
  assert.equal(summary(await after(world, found('a', 'secret'))), 'data@a on a for [db.1,web.1]')
})
