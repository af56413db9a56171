/** Lists the images that a restored cluster may need. Pure. */
import { ImageNeed, type ServiceImage } from '../../../proto/gen/backup.ts'
import type { Release, ServiceSpec } from '../../../proto/gen/objects.ts'
import { isEffective } from '../facts/effective-releases.ts'
import { containerOf } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import { IMAGE_REPOSITORY } from './coverage.ts'
import { imagesOfMount } from '../../shared/service-spec/mounts.ts'

/** Returns each image once, with its most urgent need. The more urgent and the newer ones come first. */
export function listNeededImages(view: ReadView): readonly ServiceImage[] {
  const services = [...view.list('service')]
  const releases = [...view.list('release')]
    .filter(isEffective)
    .sort((left, right) => (right.meta?.createdAtMs ?? 0) - (left.meta?.createdAtMs ?? 0))
  const uses = [
    ...services.flatMap(({ spec }) => listImages(spec, ImageNeed.RUNS)),
    ...releases.flatMap((release) => listBases(view, release)),
    ...services.flatMap(({ previousSpec }) => listImages(previousSpec, ImageNeed.STANDBY)),
    ...releases
      .flatMap(({ id }) => view.get('releaseContent', id)?.services ?? [])
      .flatMap(({ spec }) => listImages(spec, ImageNeed.HISTORY)),
  ]
  const images = new Map<string, ServiceImage>()
  for (const use of uses) {
    const first = images.get(use.reference) ?? use
    images.set(use.reference, { ...first, registryAuth: first.registryAuth || use.registryAuth })
  }
  return [...images.values()]
}

function listImages(spec: ServiceSpec | undefined, need: ImageNeed): readonly ServiceImage[] {
  const container = containerOf(spec)
  if (container === undefined) return []
  const mounted = container.mounts.flatMap(imagesOfMount)
  return [
    { reference: container.image, registryAuth: container.registryAuth, need },
    ...mounted.map((reference) => ({ reference, registryAuth: '', need })),
  ]
}

function listBases(view: ReadView, { id }: Release): readonly ServiceImage[] {
  const references = view.get('releaseImages', id)?.builds.flatMap(({ bases }) => Object.values(bases)) ?? []
  return references.map((reference) => ({ reference, registryAuth: '', need: ImageNeed.STANDBY }))
}

export function hasImageBackup(view: ReadView, reference: string): boolean {
  return view.get('backupRepository', IMAGE_REPOSITORY)?.backups.some(({ image }) => image === reference) === true
}
