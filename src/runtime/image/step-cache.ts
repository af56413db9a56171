/**
 * Lists and prunes build steps as a build cache.
 *
 * A step is an image without a name that another image was built from. Its layers usually belong to that image, too.
 * Removing a step therefore frees little space, and the next build has to repeat the step.
 */
import type { BuildCacheRecord } from '../../shared/api-types/system.ts'
import type { ImageUser } from './contract.ts'
import type { ImageStore } from './image-store.ts'
import type { StoredImage } from './records.ts'
import { createdMs } from './views.ts'
import { measureImages } from './usage.ts'

export interface StepPrune {
  /** Whether steps of images that have a name or a container are included. */
  readonly all: boolean
  /** Ids or the start of ids; empty for all steps. */
  readonly ids: readonly string[]
  /** Only steps older than this are removed. Milliseconds since the epoch. */
  readonly untilMs?: number
}

function stepsOf(store: ImageStore): readonly StoredImage[] {
  const parents = new Set([...store.records.images()].map(({ parent }) => parent))
  return [...store.records.images()].filter(
    ({ id, document }) =>
      parents.has(id) &&
      !store.records.mayHaveUnknownName(id) &&
      store.records.namesOf(id).length === 0 &&
      document.history?.at(-1)?.created_by !== undefined,
  )
}

export function stepRecords(
  store: ImageStore,
  usersOf: (imageId: string) => readonly ImageUser[],
): readonly BuildCacheRecord[] {
  return stepsOf(store).map((image) => {
    const last = image.document.history?.at(-1)
    const made = new Date(createdMs(image)).toISOString()
    return {
      ID: image.id.replace('sha256:', ''),
      ...(image.parent === '' ? {} : { Parents: [image.parent.replace('sha256:', '')] }),
      Type: 'regular',
      Description: last?.created_by ?? '',
      InUse: usersOf(image.id).length > 0,
      Shared: true,
      Size: last?.empty_layer === true ? 0 : (store.layers.get(image.chainIds.at(-1) ?? '')?.size ?? 0),
      CreatedAt: made,
      LastUsedAt: made,
      UsageCount: 1,
    }
  })
}

export async function pruneSteps(
  store: ImageStore,
  { all, ids, untilMs }: StepPrune,
  usersOf: (imageId: string) => readonly ImageUser[],
): Promise<{ readonly deleted: readonly string[]; readonly spaceReclaimed: number }> {
  const before = measureImages(store)
  const deleted = await store.changes.run(async () => {
    const needed = all
      ? new Set<string>()
      : ancestors(
          store,
          [...store.records.images()].filter(
            ({ id }) => store.records.namesOf(id).length > 0 || usersOf(id).length > 0,
          ),
        )
    const gone = new Set<string>()
    for (const image of stepsOf(store)) {
      const id = image.id.replace('sha256:', '')
      const isSelected =
        (ids.length === 0 || ids.some((each) => id.startsWith(each))) &&
        (untilMs === undefined || createdMs(image) < untilMs)
      if (isSelected && !needed.has(image.id) && usersOf(image.id).length === 0) gone.add(image.id)
    }
    // Images built from a deleted step lose the link to it. They have their own references to the layers.
    for (const image of [...store.records.images()])
      if (gone.has(image.parent) && !gone.has(image.id)) await store.records.orphan(image.id)
    for (const id of gone) await store.records.delete(id)
    return [...gone].map((id) => id.replace('sha256:', ''))
  })
  await store.collect()
  return { deleted, spaceReclaimed: before - measureImages(store) }
}

function ancestors(store: ImageStore, images: readonly StoredImage[]): ReadonlySet<string> {
  const found = new Set<string>()
  for (const image of images) {
    for (
      let parent = image.parent;
      parent !== '' && !found.has(parent);
      parent = store.records.image(parent)?.parent ?? ''
    )
      found.add(parent)
  }
  return found
}
