import assert from 'node:assert/strict'
import { test } from 'node:test'
import { conflict, resourceExhausted } from '../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { DiskCollection } from '../../../src/daemon/disk/collection.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

interface Disk {
  percent: number
  readonly containers: readonly (readonly [id: string, minutesAgo: number, percent: number])[]
  readonly images: readonly number[]
  readonly busy?: string
}

/**
 * Simulates a disk on which each container and image takes some percent. Returns what one round, or `work`, removed.
 */
async function collect(
  disk: Disk,
  work = (collection: DiskCollection): Promise<unknown> => collection.run(),
): Promise<readonly string[]> {
  const clock = new ManualClock(Date.UTC(2026, 0, 1))
  const removed: string[] = []
  const images = [...disk.images]
  const engine = {
    endedTaskContainers: () =>
      disk.containers.map(([id, minutes]) => ({ id, finishedMs: clock.wallMs() - minutes * 60_000 })),
    remove: async (id: string) => {
      if (id === disk.busy) throw conflict('removal-in-progress', 'somebody else removes it')
      removed.push(id)
      disk.percent -= disk.containers.find(([each]) => each === id)![2]
    },
  }
  const removeOldestOfTasks = async (): Promise<string | undefined> => {
    const size = images.shift()
    if (size === undefined) return undefined
    removed.push(`image of ${size}`)
    disk.percent -= size
    return 'id'
  }
  await work(
    new DiskCollection(
      { engine, images: { removeOldestOfTasks }, usage: async () => disk.percent, clock, logger: silentLogger },
      85,
    ),
  )
  return removed
}

test('nothing is removed below the threshold', async () => {
  assert.deepEqual(await collect({ percent: 84, containers: [['a', 60, 1]], images: [1] }), [])
})

test('containers of ended tasks are removed first, oldest first, until there is enough space', async () => {
  assert.deepEqual(
    await collect({
      percent: 86,
      containers: [
        ['a', 60, 4],
        ['b', 50, 4],
        ['c', 40, 4],
      ],
      images: [1],
    }),
    ['a', 'b'],
  )
})

test('images of tasks are removed next; recently ended tasks are kept', async () => {
  assert.deepEqual(
    await collect({
      percent: 90,
      containers: [
        ['a', 60, 1],
        ['young', 5, 50],
      ],
      images: [3, 3, 9, 9],
    }),
    ['a', 'image of 3', 'image of 3', 'image of 9'],
  )
})

test('on an almost full disk, the minimum age is one minute', async () => {
  assert.deepEqual(
    await collect({
      percent: 97,
      containers: [
        ['a', 2, 20],
        ['young', 0.5, 50],
      ],
      images: [],
    }),
    ['a'],
  )
})

test('a pull that runs out of space is retried while something can be removed, even below the threshold', async () => {
  const disk = { percent: 70, containers: [], images: [3, 3, 3, 3, 3, 3] }
  const needs = (percent: number) => (collection: DiskCollection) =>
    collection.withRoom(async () => {
      if (disk.percent > 100 - percent) throw resourceExhausted('no-space', 'no space left on device')
    })
  assert.equal((await collect(disk, needs(40))).length, 4)
  await assert.rejects(collect({ ...disk, images: [] }, needs(50)), /no space left/)
  await assert.rejects(
    collect(disk, (collection) => collection.withRoom(() => Promise.reject(conflict('other', 'something else')))),
    /something else/,
  )
})

test('concurrent removals cause no error', async () => {
  assert.deepEqual(
    await collect({
      percent: 90,
      containers: [
        ['a', 60, 1],
        ['b', 60, 20],
      ],
      images: [],
      busy: 'a',
    }),
    ['b'],
  )
})
