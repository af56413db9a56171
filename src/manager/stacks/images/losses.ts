/** Records which releases have lost an image, so that their history can say that they cannot return. */
import { isDeepStrictEqual } from 'node:util'
import { ReleaseState, type Release } from '../../../../proto/gen/objects.ts'
import { imagesIn } from '../../../shared/access/index.ts'
import { WHOLE_RESTORES_LEVEL } from '../../../shared/base/feature-level.ts'
import { isJobMode } from '../../service-state.ts'
import type { ReadView, Store } from '../../store/index.ts'

/** Writes only the releases whose record changes, each in its own transaction. */
export async function recordLosses(store: Store, lost: ReadonlySet<string>, signal: AbortSignal): Promise<void> {
  if (store.view((view) => view.cluster()?.featureLevel ?? 0) < WHOLE_RESTORES_LEVEL) return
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
}

/** A rollback runs no job. */
function listLost(view: ReadView, { id, state }: Release, lost: ReadonlySet<string>): readonly string[] {
  if (state !== ReleaseState.COMPLETE) return []
  const services = view.get('releaseContent', id)?.services ?? []
  const images = services.flatMap(({ spec }) => (isJobMode(spec) ? [] : imagesIn(spec?.task)))
  return [...new Set(images)].filter((image) => lost.has(image))
}
