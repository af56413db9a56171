/** Looks up which volumes the image of a service declares. Pure. */
import type { ReleaseService, Service } from '../../../../../proto/gen/objects.ts'
import { nameOf, imagesIn } from '../../../../shared/service-spec/lookups.ts'
import { toImageVolumes } from '../../../../shared/service-spec/slot-volumes.ts'
import type { ReadView } from '../../../store/index.ts'
import { imagesOfStack } from '../../images/index.ts'
import { imageOf } from './databases.ts'
import { contentOf, listReleases, stackOfSpec } from './records.ts'

/** Returns the entries that the stack's kept releases have for a service, newest first. */
export function listEarlierEntries(view: ReadView, stack: string, name: string): readonly ReleaseService[] {
  return listReleases(view, stack).flatMap(
    (release) => contentOf(view, release).services.find((entry) => entry.name === name) ?? [],
  )
}

/** Returns the volumes of an entry's image, or undefined if its release could not read the image. */
export function findReadVolumes({ spec, imageVolumes }: ReleaseService): readonly string[] | undefined {
  return imageVolumes?.image === imageOf(spec) ? imageVolumes.paths : undefined
}

/** Returns the volumes of an image that the cluster has built for the stack; undefined for any other image. */
export function findBuiltVolumes(view: ReadView, stack: string, image: string): readonly string[] | undefined {
  const builds = imagesOfStack(view, stack).flatMap((images) => images.builds)
  return builds.find((build) => build.image === image && build.volumes !== undefined)?.volumes?.values
}

/**
 * Returns the volumes of the service's current image, or undefined if nobody has seen that image yet. A worker could
 * invent a path, so the tasks' reports count only if no release has read the image.
 */
export function findCurrentVolumes(view: ReadView, service: Service): readonly string[] | undefined {
  const stack = stackOfSpec(service.spec)
  const image = imageOf(service.spec)
  const read = listEarlierEntries(view, stack, nameOf(service)).find(
    ({ imageVolumes }) => imageVolumes?.image === image,
  )
  return read?.imageVolumes?.paths ?? findBuiltVolumes(view, stack, image) ?? findReportedVolumes(view, service, image)
}

function findReportedVolumes(view: ReadView, { id }: Service, image: string): readonly string[] | undefined {
  const containers = [...view.tasks({ serviceId: id })]
    .filter(({ spec }) => imagesIn(spec)[0] === image)
    .flatMap(({ status }) => (status?.container?.containerId ? status.container : []))
  if (containers.length === 0) return undefined
  return toImageVolumes(containers.flatMap(({ imageVolumes }) => imageVolumes?.split(',') ?? []))
}
