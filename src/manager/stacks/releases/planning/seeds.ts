/** Asks before a release writes the project's files over those of tasks. See docs/design/volumes.md#seeds. */
import type { Mount_Seed as Seed, ReleaseService, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import type { SeedChange } from '../../../../../proto/gen/releases.ts'
import { isPreview } from '../../../previews.ts'
import { containerOf } from '../../../service-state.ts'
import type { Draft } from './draft.ts'

/** Returns the seeds of a service by the names of their volumes. */
function seedsOf(spec: ServiceSpec | undefined): ReadonlyMap<string, Seed> {
  const mounts = containerOf(spec)?.mounts ?? []
  return new Map(mounts.flatMap(({ source, volume }) => (volume?.seed ? [[source, volume.seed] as const] : [])))
}

/** @param existing the stack's services before the release */
export function planSeeds(
  draft: Draft,
  changes: readonly SeedChange[],
  services: readonly ReleaseService[],
  existing: readonly Service[],
): void {
  const { view, stack } = draft.writer
  // The data of a preview is disposable.
  if (isPreview(view, stack)) return
  const released = services.filter(({ name, isLeftover }) => !isLeftover && !draft.untouched.has(name))
  for (const [volume, seed] of new Map(released.flatMap(({ spec }) => [...seedsOf(spec)]))) {
    const earlier = existing.flatMap(({ spec }) => seedsOf(spec).get(volume) ?? [])
    // A restored volume has the files of its time.
    if (draft.restored.some((point) => point.volume?.name === volume)) continue
    if (earlier.length > 0 && earlier.every(({ image }) => image === seed.image)) continue
    const ofVolume = changes.filter((change) => change.volume === volume)
    const exact = ofVolume.filter(({ image }) => image !== '' && image === seed.image)
    const fitting = exact.length > 0 ? exact : ofVolume.filter(({ image }) => image === '')
    askAboutFiles(draft, volume, seed, fitting)
    if (ofVolume.some(({ isUnknown }) => isUnknown))
      draft.report({ kind: 'unchecked-files', volume, directory: seed.directory })
    for (const { name } of services.filter(({ isLeftover, spec }) => isLeftover && seedsOf(spec).has(volume)))
      draft.report({ kind: 'returning-files', service: name, directory: seed.directory })
  }
}

function askAboutFiles(draft: Draft, volume: string, seed: Seed, changes: readonly SeedChange[]): void {
  const { directory, image, untracked } = seed
  const conflicts = formatPaths(changes.map(({ conflicts: paths, conflictCount }) => [paths, conflictCount]))
  const isCertain = image === '' || changes.every(({ isExact }) => isExact)
  if (conflicts !== '') draft.report({ kind: 'changed-files', volume, directory, files: conflicts, isCertain })
  const deleted = formatPaths(changes.map(({ deleted: paths, deletedCount }) => [paths, deletedCount]))
  if (deleted === '' || draft.isRollback) return
  // They may only be missing on this client.
  if (image === '') draft.report({ kind: 'deleted-files', volume, directory, files: deleted })
  else if (untracked === 'ship' && changes.every(({ isExact }) => isExact))
    draft.report({ kind: 'deleted-shipped-files', volume, directory, files: deleted })
}

/** Merges the lists of several nodes. Each has only its first paths, and their full number. */
function formatPaths(lists: readonly (readonly [readonly string[], number])[]): string {
  const paths = [...new Set(lists.flatMap(([shown]) => shown))].sort()
  const more = Math.max(0, ...lists.map(([shown, count]) => count - shown.length))
  return paths.join(', ') + (more > 0 ? ` and ${more} more` : '')
}
