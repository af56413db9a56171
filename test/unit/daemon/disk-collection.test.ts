import assert from 'node:assert/strict'
import { tmpdir } from 'node:os'
import { test } from 'node:test'
import fc from 'fast-check'
import { DiskCollection } from '../../../src/daemon/disk/collection.ts'
import { registerSpareImages } from '../../../src/daemon/disk/spare-images.ts'
import type { SpareImages } from '../../../src/runtime/image/contract.ts'
import { conflict, resourceExhausted } from '../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { causesShortage, listSignificant, planForCopy, planForLiveData } from '../../../src/shared/disk/plan.ts'
import { SPARE_KINDS, type SpareKind } from '../../../src/shared/disk/plan.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

type Piece = readonly [kind: SpareKind, percent: number]

const clock = new ManualClock(Date.UTC(2026, 0, 1))
const NO_SPACE = resourceExhausted('no-space', 'no space left on device')
const ONE_OF_EACH = SPARE_KINDS.map((kind): Piece => [kind, 1])

/** A disk of 100 blocks, on which each piece of spare data takes some. */
function createDisk(percent: number, given: readonly Piece[], { totalBytes = 5e9, collectAt = 85 } = {}) {
  const state = { percent, pieces: [...given], deleted: [] as string[] }
  const measure = () => ({ totalBytes, freeBytes: (totalBytes / 100) * (100 - state.percent) })
  const collection = new DiskCollection(
    { measure, isOneDisk: () => true, settle: async () => undefined, clock, logger: silentLogger },
    collectAt,
  )
  for (const kind of SPARE_KINDS.toReversed())
    collection.register(kind, {
      async evictOne() {
        const index = state.pieces.findIndex(([each]) => each === kind)
        if (index === -1) return false
        state.percent -= state.pieces.splice(index, 1)[0]![1]
        state.deleted.push(kind)
        return true
      },
    })
  return { state, collection }
}

const RUNS = [
  ['nothing below the threshold', 84, {}, []],
  ['only as much as is needed', 85, {}, SPARE_KINDS.slice(0, 5)],
  ['neither logs nor restore points', 99, {}, [...SPARE_KINDS.slice(0, 5), 'old-releases']],
  ['only leftovers while a large disk has plenty of space', 90, { totalBytes: 1e12 }, ['ended-tasks', 'unused-images']],
  ['nothing with --collect-at 0', 99, { collectAt: 0 }, []],
] as const

for (const [sentence, percent, options, deleted] of RUNS)
  test(`the periodic run deletes ${sentence}`, async () => {
    const { state, collection } = createDisk(percent, ONE_OF_EACH, options)
    await collection.run()
    assert.deepEqual(state.deleted, deleted)
  })

test('work succeeds if it fits without the spare data, and no kind is evicted while an earlier one is left', async () => {
  const deletable = SPARE_KINDS.filter(
    (kind) => kind !== 'previews' && kind !== 'last-best-effort-points' && kind !== 'protected-points',
  )
  const piece = fc.tuple(fc.constantFrom(...deletable), fc.integer({ min: 1, max: 5 }))
  const property = fc.asyncProperty(
    fc.array(piece, { maxLength: 10 }),
    fc.nat(50),
    fc.nat(100),
    async (pieces, live, need) => {
      const { state, collection } = createDisk(live + pieces.reduce((sum, [, size]) => sum + size, 0), pieces)
      const work = collection.withRoom(async () => {
        if (state.percent + need > 100) throw NO_SPACE
      })
      await (live + need <= 100 ? work : assert.rejects(work, NO_SPACE))
      const inOrder = pieces.map(([kind]) => kind).sort((a, b) => SPARE_KINDS.indexOf(a) - SPARE_KINDS.indexOf(b))
      assert.deepEqual(state.deleted, inOrder.slice(0, state.deleted.length))
    },
  )
  await fc.assert(property)
})

test('a build is not repeated for the space that its own cache has taken, nor after another error', async () => {
  for (const error of [NO_SPACE, conflict('other', 'something else')]) {
    const { state, collection } = createDisk(70, [])
    let attempts = 0
    const build = async () => {
      attempts += 1
      state.pieces.push(['build-caches', 20])
      state.percent += 20
      throw error
    }
    await assert.rejects(collection.withRoom(build), error)
    assert.equal(attempts, 1)
  }
})

test('only the growth of live data evicts a protected point, and only after everything else', async () => {
  const { state, collection } = createDisk(
    100,
    SPARE_KINDS.map((kind): Piece => [kind, 0.25]),
  )
  const before = { freeBytes: 1e9, liveBytes: 0 }
  await collection.apply(planForLiveData('disk', before, { freeBytes: 0, liveBytes: 1e8 }))
  await collection.apply(
    planForCopy(
      { purpose: 'restore point', place: 'disk', bytes: 1e9 },
      collection.measure('disk'),
      1e8,
      'restore-points',
    ),
  )
  assert.equal(state.deleted.length, 0)
  await assert.rejects(collection.withRoom(() => Promise.reject(NO_SPACE)))
  assert.deepEqual(
    state.pieces.map(([kind]) => kind),
    ['previews', 'last-best-effort-points', 'protected-points'],
  )
  await collection.apply(planForLiveData('disk', before, { freeBytes: 0, liveBytes: 9e8 }))
  assert.deepEqual(state.deleted.slice(-3), ['previews', 'last-best-effort-points', 'protected-points'])
})

test('data matters for a shortage by its bytes or by its files, whichever the disk lacks', () => {
  const pieces = [
    { bytes: 4e3, files: 1 },
    { bytes: 9e9, files: 1 },
    { bytes: 4e6, files: 9e5 },
  ]
  const roomy = { totalBytes: 40e9, freeBytes: 20e9, totalInodes: 1e6, freeInodes: 5e5 }
  for (const [space, cause] of [
    [{ ...roomy, freeBytes: 0 }, pieces[1]],
    [{ ...roomy, freeInodes: 0 }, pieces[2]],
  ] as const) {
    assert.deepEqual(listSignificant(pieces, space), [cause])
    assert.deepEqual(
      pieces.filter((piece) => causesShortage(piece, space)),
      [cause],
    )
  }
  assert.ok(!pieces.some((piece) => causesShortage(piece, roomy)))
})

test('the build of a preview evicts neither logs nor restore points', async () => {
  const { state, collection } = createDisk(
    100,
    SPARE_KINDS.map((kind): Piece => [kind, 0.25]),
  )
  await collection.makeRoom(1e12, true)
  await assert.rejects(collection.withRoom(() => Promise.reject(NO_SPACE), true))
  assert.deepEqual(
    state.pieces.map(([kind]) => kind),
    SPARE_KINDS.slice(SPARE_KINDS.indexOf('previews')),
  )
})

test('a kind that cannot be deleted does not hold the next one back', async () => {
  const { state, collection } = createDisk(95, [['restore-points', 9]])
  collection.register('uploads', { evictOne: () => Promise.reject(NO_SPACE) })
  await collection.makeRoom(0)
  assert.deepEqual(state.deleted, ['restore-points'])
})

for (const [percent, left] of [
  [90, ['busy', 'young', 'new']],
  [97, ['busy', 'new']],
] as const)
  test(`at ${percent} %, the containers of tasks stay if they are ${left.join(' or ')}, unless their release is old`, async () => {
    const { collection } = createDisk(percent, [])
    const minutesAgo = new Map(Object.entries({ busy: 60, old: 50, young: 5, new: 0.5, ofOldRelease: 0 }))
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
    await collection.run()
    assert.deepEqual([...minutesAgo.keys()], left)
  })
