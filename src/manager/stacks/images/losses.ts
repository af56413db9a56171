/** Records which releases have lost an image, so that the history can show that a rollback to them is impossible. */
import { isDeepStrictEqual } from 'node:util'
import { ReleaseState, type ImageBuild, type Release } from '../../../../proto/gen/objects.ts'
import { imagesIn } from '../../../shared/service-spec/lookups.ts'
import { digestIn } from '../../../shared/syntax/image-reference.ts'
import { isJobMode } from '../../facts/service-state.ts'
import type { ReadView, Store } from '../../store/index.ts'
import { listSpare } from './kept.ts'

/** Updates `lostImages` in each release whose list has changed, with one transaction per release. */
export async function recordLosses(store: Store, lost: ReadonlySet<string>, signal: AbortSignal): Promise<void> {
  const outdated = store.view((view) =>
    [...view.list('release')].filter(
      (release) => !isDeepStrictEqual(release.lostImages, listLost(view, release, lost)),
    ),
  )
  for (const { id } of outdated)
    await store.update((view) => {
      const release = view.get('release', id)
      if (release !== undefined) view.update('release', { ...release, lostImages: listLost(view, release, lost) })
    }, signal)
  await recordLostBuilds(store, lost, signal)
}

/**
 * Marks the builds whose images are lost. Only spare images count: other images are never deleted, so they can still
 * come back with their node or from a backup.
 */
async function recordLostBuilds(store: Store, lost: ReadonlySet<string>, signal: AbortSignal): Promise<void> {
  const spare = new Set(lost.size === 0 ? [] : store.view(listSpare).spareImages)
  const isLost = ({ image }: ImageBuild): true | undefined =>
    (lost.has(image) && spare.has(digestIn(image))) || undefined
  const all = store.view((view) => [...view.list('releaseImages')])
  const outdated = all.filter(({ builds }) => builds.some((build) => build.lost !== isLost(build)))
  for (const { id } of outdated)
    await store.update((view) => {
      const images = view.get('releaseImages', id)
      if (images === undefined) return
      view.update('releaseImages', {
        ...images,
        builds: images.builds.map((build) => ({ ...build, lost: isLost(build) })),
      })
    }, signal)
}

/** Returns the lost images that a rollback to the release would need. Jobs do not count: a rollback runs none. */
function listLost(view: ReadView, { id, state }: Release, lost: ReadonlySet<string>): readonly string[] {
  if (state !== ReleaseState.COMPLETE) return []
  const services = view.get('releaseContent', id)?.services ?? []
  const images = services.flatMap(({ spec }) => (isJobMode(spec) ? [] : imagesIn(spec?.task)))
  return [...new Set(images)].filter((image) => lost.has(image))
}
