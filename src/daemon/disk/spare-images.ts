/**
 * The data that can be evicted from the engine and the image store. It never includes users' own containers and images.
 */
import type { ContainerEngine } from '../../engine/contract.ts'
import type { ImageService } from '../../runtime/image/contract.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { readDate } from '../../shared/base/dates.ts'
import { untilDiskResponds } from '../../shared/base/disk-gate.ts'
import { hasClass } from '../../shared/base/errors.ts'
import type { DiskCollection } from './collection.ts'

interface Parts {
  readonly engine: Pick<ContainerEngine, 'endedTaskContainers' | 'remove'>
  readonly images: Pick<ImageService, 'removeOldestOfTasks' | 'spare'>
  readonly clock: Clock
  readonly dataRoot: string
}

export function registerSpareImages(collection: DiskCollection, parts: Parts): void {
  const { images, clock, dataRoot } = parts
  const whenWritable = <T>(evict: () => Promise<T> | T): Promise<T> => untilDiskResponds(dataRoot).then(evict)
  collection.register('ended-tasks', { evictOne: ({ minAgeMs }) => removeEndedTask(parts, minAgeMs) })
  collection.register('unpacked-layers', { evictOne: () => whenWritable(() => images.spare.packOldest()) })
  collection.register('unused-images', {
    evictOne: async ({ minAgeMs }) =>
      (await whenWritable(() => images.removeOldestOfTasks(clock.monotonicMs() - minAgeMs))) ?? false,
  })
  collection.register('old-releases', {
    evictOne: () => whenWritable(() => images.spare.removeOldest()),
    measure: () => images.spare.measure(),
  })
}

/** The container of an old release goes at any age, because it keeps its whole image on the disk. */
async function removeEndedTask({ engine, images, clock }: Parts, minAgeMs: number): Promise<string | false> {
  const dateMs = minAgeMs === 0 ? Infinity : readDate(clock).earliestMs
  const ofOldReleases = images.spare.listContainers()
  for (const { id, finishedMs } of engine.endedTaskContainers()) {
    if (finishedMs > dateMs - minAgeMs && !ofOldReleases.includes(id)) continue
    try {
      await engine.remove(id, { force: false, volumes: true })
      return `container ${id}`
    } catch (error) {
      if (!hasClass(error, 'conflict', 'not-found')) throw error
    }
  }
  return false
}
