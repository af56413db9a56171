import assert from 'node:assert/strict'
import { tmpdir } from 'node:os'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { DiskCollection } from '../../../src/daemon/disk/collection.ts'
import { watchShortages } from '../../../src/daemon/disk/shortages.ts'
import { registerSpareImages } from '../../../src/daemon/disk/spare-images.ts'
import { startParts, stopParts } from '../../../src/daemon/node-part.ts'
import type { SpareImages } from '../../../src/runtime/image/contract.ts'
import { conflict, resourceExhausted } from '../../../src/shared/base/errors.ts'
import { silentLogger as logger } from '../../../src/shared/base/logger.ts'
import {
  computeLack,
  DATA_CLASSES,
  findScarceUnit,
  isCrowded,
  listSignificant,
  planDeletions,
  PURPOSES,
  toBuildPurpose,
  toNeed,
  type DataClass,
} from '../../../src/shared/disk/plan.ts'
import { createFaults } from '../../kit/basics.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

/** Images are the caches whose size is not known. */
const KINDS = ['images', ...DATA_CLASSES] as const
type Kind = (typeof KINDS)[number]
type Piece = readonly [kind: Kind, percent: number]

const clock = new ManualClock(Date.UTC(2026, 0, 1))
const NO_SPACE = resourceExhausted('no-space', 'no space left on device')
const ONE_OF_EACH = KINDS.map((kind): Piece => [kind, 1])
const PERCENT = 50e6
const sizeOf = (pieces: readonly Piece[]): number => pieces.reduce((sum, [, percent]) => sum + percent, 0)
const anyPieces = fc.array(fc.tuple(fc.constantFrom(...KINDS), fc.integer({ min: 1, max: 5 })), { maxLength: 10 })

/** A disk of 5 GB. It is short of space above 87 %, reaches its reserve at 90 %, and is critical above 95 %. */
function createDisk(percent: number, given: readonly Piece[], collectAt = 85) {
  const state = { percent, pieces: [...given], deleted: [] as Kind[], alerts: [] as string[] }
  const measure = (place: string) =>
    place === 'pool'
      ? { totalBytes: 0, freeBytes: 0 }
      : { totalBytes: 100 * PERCENT, freeBytes: (100 - state.percent) * PERCENT }
  const alert = async (what: string) => void state.alerts.push(what)
  const collection = new DiskCollection(
    { measure, alert, logger, isOneDisk: () => true, settle: async () => undefined },
    collectAt,
  )
  for (const kind of KINDS.toReversed()) {
    const dataClass: DataClass = kind === 'images' ? 'caches' : kind
    collection.register(dataClass, {
      async deleteOne() {
        const index = state.pieces.findIndex(([each]) => each === kind)
        if (index === -1) return false
        state.percent -= sizeOf(state.pieces.splice(index, 1))
        state.deleted.push(kind)
        return kind
      },
      raisesAlert: kind === 'kept',
      ...(kind !== 'images' && { measure: () => sizeOf(state.pieces.filter(([each]) => each === kind)) * PERCENT }),
    })
  }
  return { state, collection }
}

const CLEANUPS: readonly (readonly [string, number, readonly Piece[], readonly Kind[], number?])[] = [
  ['nothing below the threshold', 84, ONE_OF_EACH, []],
  ['only as much as is needed', 85, [['caches', 6], ...ONE_OF_EACH], ['images', 'caches']],
  ['no build cache that would not be enough, and nothing but caches', 99, ONE_OF_EACH, ['images']],
  ['nothing with --collect-at 0', 99, ONE_OF_EACH, [], 0],
]

for (const [sentence, percent, pieces, deleted, collectAt] of CLEANUPS)
  test(`the periodic cleanup deletes ${sentence}`, async () => {
    const { state, collection } = createDisk(percent, pieces, collectAt)
    await collection.cleanUp()
    assert.deepEqual(state.deleted, deleted)
  })

for (const [purpose, deletable] of [
  ['build', ['images', 'caches']],
  ['build of a preview', ['images', 'caches']],
  ['image of a task', ['images', 'caches', 'history']],
] as const)
  test(`the ${purpose} succeeds if it fits without ${deletable.join(', ')}, and costs nothing else`, async () => {
    const property = fc.property(anyPieces, fc.nat(50), fc.nat(100), async (pieces, live, need) => {
      const { state, collection } = createDisk(live + sizeOf(pieces), pieces)
      const work = collection.withRoom(async () => {
        if (state.percent + need > 100) throw NO_SPACE
      }, purpose)
      const spare = deletable.flatMap((kind) => pieces.filter(([each]) => each === kind))
      await (live + sizeOf(pieces) - sizeOf(spare) + need <= 100 ? work : assert.rejects(work, NO_SPACE))
      assert.deepEqual(state.deleted, spare.map(([kind]) => kind).slice(0, state.deleted.length))
    })
    await fc.assert(property)
  })

test('a copy fits if it can without caches and history, and otherwise costs no data of known size', async () => {
  const purposes = fc.constantFrom('periodic point', 'best-effort point', 'restore point', 'restore or backup', 'move')
  const property = fc.property(anyPieces, fc.nat(50), fc.nat(70), purposes, async (pieces, live, size, purpose) => {
    const { state, collection } = createDisk(live + sizeOf(pieces), pieces)
    const need = toNeed({ purpose, place: 'disk', bytes: size * PERCENT })
    await collection.free(need)
    const spare = ['images', 'caches', 'history'].flatMap((kind) => pieces.filter(([each]) => each === kind))
    const emptied = createDisk(live + sizeOf(pieces) - sizeOf(spare), []).collection
    const canFit = computeLack(need, emptied.measure('disk')) === undefined
    assert.equal(computeLack(need, collection.measure('disk')) === undefined, canFit)
    assert.deepEqual(state.deleted, spare.map(([kind]) => kind).slice(0, state.deleted.length))
    assert.ok(canFit || state.deleted.every((kind) => kind === 'images'))
  })
  await fc.assert(property)
})

test('no copy, build, pull or prune ever costs kept data or a preview, however large it is', async () => {
  for (const purpose of Object.keys(PURPOSES) as (keyof typeof PURPOSES)[]) {
    const { state, collection } = createDisk(100, [
      ['kept', 40],
      ['previews', 40],
      ['history', 1],
    ])
    await collection.free(toNeed({ purpose, place: 'disk', bytes: 10 * PERCENT }))
    assert.deepEqual(state.deleted, ['image of a task', 'prune'].includes(purpose) ? ['history'] : [], purpose)
  }
})

test('at 84.5 %, unused images make room for a small periodic point', async () => {
  const { state, collection } = createDisk(84.5, [['images', 20]])
  await collection.free(toNeed({ purpose: 'periodic point', place: 'disk', bytes: 20e6 }))
  assert.deepEqual(state.deleted, ['images'])
})

const SHORTAGES = [
  ['nothing while space is not short', 87, 'none', []],
  ['caches, previews and history, in this order', 95, 'none', ['images', 'caches', 'previews', 'history']],
  ['kept data only if the disk stays critical', 100, 'none', KINDS],
  ['nothing while a build uses the margin', 94, 'running', []],
  ['no kept data while a build or a pull runs', 100, 'running', ['images', 'caches', 'previews', 'history']],
  ['only caches while a failed build is removed', 100, 'ending', ['images', 'caches']],
] as const

for (const [sentence, percent, work, deleted] of SHORTAGES)
  test(`a shortage costs ${sentence}`, async () => {
    const { state, collection } = createDisk(percent, ONE_OF_EACH)
    using _work = work === 'none' ? undefined : collection.borrow(work === 'ending' ? AbortSignal.abort() : undefined)
    await collection.endShortage(['root', 'disk'])
    assert.deepEqual(state.deleted, deleted)
    assert.deepEqual(state.alerts, deleted.length === KINDS.length ? ['kept'] : [])
  })

test('history goes before a writer of 100 MB/s fills the disk, and as soon as a build returns the margin', async () => {
  const { state, collection } = createDisk(60, [
    ['history', 20],
    ['history', 20],
  ])
  const time = new ManualClock(0)
  const parts = [watchShortages({ clock: time, logger, faults: createFaults() }, collection)]
  await startParts(parts)
  await time.advance(60_000)
  while (state.deleted.length === 0) {
    state.percent += 0.2
    await time.advance(100)
    assert.ok(state.percent < 90)
  }
  {
    using _build = collection.borrow()
    state.percent = 89
    await time.advance(5_000)
    assert.equal(state.deleted.length, 1)
  }
  await time.advance(1_000)
  assert.equal(state.deleted.length, 2)
  await stopParts(parts, { withMachine: false })
})

test('a node that starts with a full disk keeps its kept data for a minute', async () => {
  const { state, collection } = createDisk(100, ONE_OF_EACH)
  const time = new ManualClock(0)
  const parts = [watchShortages({ clock: time, logger, faults: createFaults() }, collection)]
  await startParts(parts)
  await time.advance(59_000)
  assert.deepEqual(state.pieces, [['kept', 1]])
  await time.advance(2_000)
  assert.deepEqual(state.pieces, [])
  await stopParts(parts, { withMachine: false })
})

test('a build is not repeated for the space that its own cache has taken, nor after another error', async () => {
  for (const error of [NO_SPACE, conflict('other', 'something else')]) {
    const { state, collection } = createDisk(70, [])
    let attempts = 0
    const build = async () => {
      attempts += 1
      state.pieces.push(['caches', 20])
      state.percent += 20
      throw error
    }
    await assert.rejects(collection.withRoom(build), error)
    assert.equal(attempts, 1)
  }
})

test('data matters for a shortage by its bytes or by its files, whichever the disk lacks', () => {
  const pieces = [
    { bytes: 4e3, files: 1 },
    { bytes: 9e9, files: 1 },
    { bytes: 4e6, files: 9e5 },
  ]
  const roomy = { totalBytes: 40e9, freeBytes: 20e9, totalInodes: 1e6, freeInodes: 5e5 }
  assert.deepEqual(listSignificant(pieces, { ...roomy, freeBytes: 0 }), [pieces[1]])
  assert.deepEqual(listSignificant(pieces, { ...roomy, freeInodes: 0 }), [pieces[2]])
})

test('data that cannot be deleted or measured does not hold the next back', async () => {
  const { state, collection } = createDisk(95, [['history', 9]])
  collection.register('caches', { deleteOne: () => Promise.reject(NO_SPACE) })
  collection.register('caches', { deleteOne: async () => false, measure: () => Promise.reject(NO_SPACE) })
  await collection.free(toNeed({ purpose: 'move', place: 'disk', bytes: 0 }))
  assert.deepEqual(state.deleted, ['history'])
})

for (const [need, left] of [
  ['cleanup', ['busy', 'young', 'new']],
  ['shortage', ['busy', 'new']],
] as const)
  test(`in a ${need}, the containers of tasks stay if they are ${left.join(' or ')}, unless their release is old`, async () => {
    const { collection } = createDisk(90, [])
    const minutesAgo = new Map(Object.entries({ busy: 60, old: 50, young: 5, new: 0.1, ofOldRelease: 0 }))
    const engine = {
      endedTaskContainers: () =>
        [...minutesAgo].map(([id, minutes]) => ({ id, finishedMs: clock.wallMs() - minutes * 60_000 })),
      async remove(id: string) {
        if (id === 'busy') throw conflict('removal-in-progress', 'somebody else removes it')
        minutesAgo.delete(id)
      },
    }
    const spare: SpareImages = {
      set: () => undefined,
      listContainers: () => ['ofOldRelease'],
      measure: () => 0,
      packOldest: () => false,
      removeOldest: async () => false,
    }
    registerSpareImages(collection, {
      engine,
      images: { spare, removeOldestOfTasks: async () => undefined },
      clock,
      dataRoot: tmpdir(),
    })
    await (need === 'cleanup' ? collection.cleanUp() : collection.endShortage(['root']))
    assert.deepEqual([...minutesAgo.keys()], left)
  })

test('a precaution spares the data that only an urgent need may take', () => {
  const offers = [{ dataClass: 'history', source: { isUrgentOnly: true } }] as const
  const plan = (purpose: keyof typeof PURPOSES) => planDeletions(toNeed({ purpose, place: 'disk', bytes: 1 }), offers)
  assert.deepEqual([plan('periodic point'), plan('restore point')], [[], offers])
})

test('a lack of inodes counts beside free bytes, and before a smaller lack of bytes', () => {
  const space = { totalBytes: 100 * PERCENT, freeBytes: 50 * PERCENT, totalInodes: 1e6, freeInodes: 0 }
  const lackAt = (freeInodes: number) =>
    computeLack(toNeed({ purpose: 'move', place: 'disk', bytes: 0 }), { ...space, freeInodes })
  assert.equal(lackAt(0)?.bytes, 0)
  assert.equal(lackAt(5e5), undefined)
  assert.equal(findScarceUnit({ ...space, freeBytes: 12 * PERCENT }), 'files')
})

test('a disk is crowded within 15 % of --collect-at, unless that is off', () => {
  const isCrowdedAt = (percent: number, collectAt: number): boolean =>
    isCrowded({ totalBytes: 100 * PERCENT, freeBytes: (100 - percent) * PERCENT }, collectAt)
  assert.deepEqual([isCrowdedAt(69, 85), isCrowdedAt(71, 85), isCrowdedAt(99, 0)], [false, true, false])
})

test("a preview's build leaves more room than production's", () => {
  const space = { totalBytes: 100 * PERCENT, freeBytes: 11 * PERCENT }
  const fits = (isPreview?: boolean): boolean =>
    computeLack(toNeed({ purpose: toBuildPurpose(isPreview), place: 'root', bytes: 0 }), space) === undefined
  assert.deepEqual([fits(), fits(true)], [true, false])
})
