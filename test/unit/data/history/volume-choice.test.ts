import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { PointKind, RestorePoint, type Volume, BackupRepository } from '../../../../proto/gen/objects.ts'
import { chooseItem, chooseTogether, type Catalog } from '../../../../src/data/history/choice.ts'
import { decodePoint, encodePoint, toBackupItems } from '../../../../src/data/history/entries.ts'
import { listOrphans, listPurged } from '../../../../src/data/history/purge.ts'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { volume } from '../../manager/volumes/world.ts'

const { PERIODIC, REMOVED, REPLACED } = PointKind
const node = (name: string) => ({ nodeId: name, hostname: name })
const db = volume('db@a', { db: [1] }, { id: 'first', origin: { nodeIds: ['b', 'a'] } })
const earlier = { ...db, id: 'earlier' }
const replica = volume('db@c', { db: [2] }, { id: 'second' })

/** The id of a point is its time. */
const item = (timeMs: number, kind: PointKind = PERIODIC, of: Volume = db, on = of.nodeId) =>
  decodePoint(encodePoint(RestorePoint.fromPartial({ id: String(timeMs), timeMs, kind, volume: of })), node(on))!

const BACKUPS = toBackupItems(
  BackupRepository.create({ volume: db, backups: [{ snapshotId: '1', timeMs: 1, origin: db.origin }] }),
)
const invented = volume('db@c', {}, { id: 'invented', origin: { nodeIds: ['c'] } })
const uploads = volume('shop_uploads@c', { web: [1] }, { id: 'of-uploads' })
/** Node c offers this when a user asks for `shop_uploads`. */
const disguised = item(2, REMOVED, { ...db, id: 'shop_uploads1' }, 'c')

type Case = Partial<Catalog> & { readonly reference?: string; readonly id?: string; readonly atMs?: number }

/** The last column has the id of the chosen point, or the code of the refusal. */
const CASES: readonly (readonly [string, Case, string])[] = [
  ['takes the newest point up to the time', { items: [item(3), item(2), item(1)], atMs: 2 }, '2'],
  ['never takes a point from after the time', { items: [item(3)], atMs: 2 }, 'no-restore-point'],
  ['skips replaced data', { items: [item(2, REPLACED), item(1)] }, '1'],
  ['takes replaced data that is named', { items: [item(2, REPLACED), item(1)], id: '2' }, '2'],
  ['takes a point of an earlier owner', { items: [item(1, PERIODIC, db, 'b')] }, '1'],
  [
    'refuses a point of a node that never had the volume',
    { items: [item(2, PERIODIC, db, 'c'), item(1)] },
    'point-ambiguous',
  ],
  [
    'refuses while the owner is silent',
    { items: [item(1, PERIODIC, db, 'b')], silent: [node('a')] },
    'history-incomplete',
  ],
  ['prefers a removed volume to its backup', { volumes: [], items: [item(2, REMOVED), ...BACKUPS] }, '2'],
  [
    'does not prefer an invented removed volume to the backup',
    { volumes: [], items: [item(2, REMOVED, invented), ...BACKUPS] },
    'point-ambiguous',
  ],
  [
    'does not prefer the point of an invented volume to the backup',
    { volumes: [invented], items: [item(2, PERIODIC, invented), ...BACKUPS] },
    'point-ambiguous',
  ],
  [
    'ignores a point of another volume whose id starts like the name',
    { volumes: [db, uploads], items: [disguised, item(1, PERIODIC, uploads)], reference: 'shop_uploads' },
    '1',
  ],
  [
    "refuses an id that would replace another node's volume",
    { items: [disguised], reference: 'shop_uploads', id: '2' },
    'point-ambiguous',
  ],
  ['finds a removed volume by its id', { volumes: [], items: [disguised], reference: 'shop_uploads1' }, '2'],
  ['ignores another silent node', { items: [item(1)], silent: [node('c')] }, '1'],
  ['takes the removed predecessor of a volume', { items: [item(1, REMOVED, earlier)] }, '1'],
  [
    'refuses to choose between a removed volume and its successor',
    { items: [item(2), item(1, REMOVED, earlier)] },
    'point-ambiguous',
  ],
  [
    'refuses to choose between two removals',
    { volumes: [], items: [item(2, REMOVED), item(1, REMOVED, earlier)] },
    'point-ambiguous',
  ],
  ["never takes another replica's data", { items: [item(2, REMOVED, replica), item(1)] }, '1'],
  ['refuses to choose between replicas', { volumes: [db, replica], items: [item(1)] }, 'volume-ambiguous'],
  [
    'refuses to choose between removed replicas',
    { volumes: [], items: [item(2, REMOVED, replica), item(1, REMOVED)] },
    'volume-ambiguous',
  ],
  ['finds a removed replica by its node', { items: [item(2), item(1, REMOVED, replica)], reference: 'db@c' }, '1'],
]

for (const [name, { reference = 'db', id = '', atMs = 0, ...catalog }, expected] of CASES)
  test(`a restore ${name}`, () => {
    const choose = () => chooseItem({ volumes: [db], items: [], silent: [], ...catalog }, reference, { id, atMs })
    if (/^\d/.test(expected)) assert.equal(choose().entry.ID, expected)
    else assert.throws(choose, (error) => hasCode(error, expected))
  })

test('a purge takes a removed volume by its id, and never by its name', () => {
  const items = [item(3, REMOVED), item(2), item(1, REMOVED, earlier)]
  for (const kept of [items, items.slice(2)])
    assert.throws(() => listPurged({ volumes: [], items: kept }, 'db'), { code: 'point-ambiguous' })
  assert.deepEqual(listPurged({ volumes: [], items: items.slice(2) }, '3'), [])
  assert.deepEqual(listPurged({ volumes: [], items }, '3'), items.slice(0, 2))
})

test("a node cannot direct a purge at another node's data", () => {
  const forged = item(3, REMOVED, db, 'c')
  assert.deepEqual(listPurged({ volumes: [db], items: [forged, item(1)] }, '3'), [forged])
  assert.deepEqual(listPurged({ volumes: [], items: [forged, item(2, REMOVED), item(1)] }, '3'), [forged])
})

test('a purge includes the points that its volume had under an earlier id', () => {
  const removed = item(4, REMOVED)
  const own = item(3, PERIODIC, earlier)
  const beforeMove = item(2, PERIODIC, { ...replica, id: 'earliest' })
  const catalog = { volumes: [replica], items: [removed, own, beforeMove, item(1, PERIODIC, replica)] }
  assert.deepEqual(listOrphans(catalog, 'db', removed), [own, beforeMove])
  assert.deepEqual(listOrphans(catalog, '4', removed), [own])
})

test('a node cannot direct a purge at the orphaned points of another name', () => {
  for (const forged of [disguised, item(2, REMOVED, uploads)]) {
    const catalog = { volumes: [], items: [forged, item(1, PERIODIC, earlier)] }
    for (const reference of ['shop_uploads', '2']) assert.deepEqual(listOrphans(catalog, reference, forged), [])
  }
})

test("a node cannot list a point in another node's name, nor one that would break the list", () => {
  const decode = (fields: Partial<RestorePoint>) =>
    decodePoint(encodePoint({ ...item(1).point!, ...fields }), node('c'))
  assert.equal(decode({ nodeId: 'a' })?.point?.nodeId, 'c')
  for (const fields of [{ id: '1; rm -r /' }, { timeMs: 9e15 }, { volume: undefined }])
    assert.equal(decode(fields), undefined)
  assert.equal(decodePoint('/////w==', node('c')), undefined)
})

test('the volumes of a task get the newest moment that all of them have, or nothing', async () => {
  const log = volume('log@a', { db: [1] }, { id: 'of-log' })
  const time = fc.integer({ min: 1, max: 12 })
  const property = fc.property(fc.uniqueArray(time), fc.uniqueArray(time), time, (ofDb, ofLog, atMs) => {
    const items = [...ofDb.map((each) => item(each)), ...ofLog.map((each) => item(each, PERIODIC, log))]
    items.sort((a, b) => b.point!.timeMs - a.point!.timeMs)
    const choose = () => chooseTogether({ volumes: [db, log], items, silent: [] }, ['db', 'log'], { ids: [], atMs })
    const common = Math.max(0, ...ofDb.filter((each) => each <= atMs && ofLog.includes(each)))
    if (common === 0) assert.throws(choose, { code: 'no-restore-point' })
    else
      assert.deepEqual(
        choose().map(({ point }) => point?.timeMs),
        [common, common],
      )
  })
  await fc.assert(property)
})
