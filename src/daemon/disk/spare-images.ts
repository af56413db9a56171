/** What the engine and the image store can do without. Users' own containers and images are never among it. */
import type { ContainerEngine } from '../../engine/contract.ts'
import type { ImageService } from '../../runtime/image/contract.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { hasClass } from '../../shared/base/errors.ts'
import type { DiskCollection } from './collection.ts'

interface Parts {
  readonly engine: Pick<ContainerEngine, 'endedTaskContainers' | 'remove'>
  readonly images: Pick<ImageService, 'removeOldestOfTasks' | 'spare'>
  readonly clock: Clock
}

export function registerSpareImages(collection: DiskCollection, parts: Parts): void {
  const { images, clock } = parts
  collection.register('ended-tasks', { yieldOne: ({ minAgeMs }) => removeEndedTask(parts, minAgeMs) })
  collection.register('unpacked-layers', { yieldOne: async () => images.spare.packOldest() })
  collection.register('unused-images', {
    yieldOne: async ({ minAgeMs }) => (await images.removeOldestOfTasks(clock.monotonicMs() - minAgeMs)) ?? false,
  })
  collection.register('old-releases', {
    yieldOne: () => images.spare.removeOldest(),
    measure: () => images.spare.measure(),
  })
}

/** The container of an old release goes at any age, because it keeps its whole image on the disk. */
async function removeEndedTask({ engine, images, clock }: Parts, minAgeMs: number): Promise<string | false> {
  const ofOldReleases = images.spare.listContainers()
  for (const { id, finishedMs } of engine.endedTaskContainers()) {
    if (finishedMs > clock.wallMs() - minAgeMs && !ofOldReleases.includes(id)) continue
    try {
      await engine.remove(id, { force: false, volumes: true })
      return `container ${id}`
    } catch (error) {
      if (!hasClass(error, 'conflict', 'not-found')) throw error
    }
  }
  return false
}
