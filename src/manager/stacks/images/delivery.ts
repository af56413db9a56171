/** Starts the work on a release's images, and decides which nodes get them. */
import type { DeliveryStep } from '../../../../proto/gen/builds.ts'
import { ReleaseImages, type ImageBuild, type Release, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import { nameOf, imagesIn } from '../../../shared/service-spec/lookups.ts'
import { containerOf } from '../../facts/service-state.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { listComparisons } from './hidden-files.ts'
import { withBuiltImages } from './images.ts'
import { isUsable, nodesForService } from './nodes.ts'

/** Extra nodes that get the image, because a new task may start on another node while the old task still runs. */
const SPARE_NODES = 2
/** Nodes beyond this number fetch the image when they get a task. */
const MAX_DELIVERY_NODES = 100

/** Requests a release's builds and the delivery of its new images. Store the release's content first. */
export function startImages(
  view: WriteView,
  { id, stack }: Pick<Release, 'id' | 'stack'>,
  builds: readonly ImageBuild[],
): void {
  const needsBuild = builds.some(({ image }) => image === '')
  const hasWork = needsBuild || planDelivery(view, id).images.length > 0
  // Store reused builds too, so that later releases find them after the original release has been removed.
  if (hasWork || builds.length > 0)
    view.create('releaseImages', { ...ReleaseImages.create(), id, stack, builds, ended: !hasWork })
}

/** Lists the images that the release brings to a service for the first time. */
export function planDelivery(view: ReadView, releaseId: string): DeliveryStep {
  const services = view.get('releaseContent', releaseId)?.services ?? []
  const specs = services.flatMap(({ spec }) => (spec ? withBuiltImages(view, releaseId, spec) : []))
  return {
    images: specs.flatMap((spec) => listNewImages(view, spec)),
    comparisons: specs.flatMap((spec) => listComparisons(view, spec)),
  }
}

function listNewImages(view: ReadView, spec: ServiceSpec): DeliveryStep['images'] {
  const nodes = nodesForService(view, spec).filter(isUsable).slice(0, MAX_DELIVERY_NODES)
  if (nodes.length === 0) return []
  const [service] = view.byName('service', nameOf({ spec }))
  const present = imagesIn(service?.spec?.task)
  const container = containerOf(spec)
  return imagesIn(spec.task)
    .filter((reference) => !present.includes(reference))
    .map((reference) => ({
      reference,
      // Send the credentials only for the main image. The registries of mounted images must not see them.
      registryAuth: reference === container?.image ? container.registryAuth : '',
      nodeIds: nodes.map(({ id }) => id),
      count: Math.min(countNodes(spec), nodes.length),
    }))
}

/** Returns how many nodes should get the service's images. A global service needs them everywhere. */
function countNodes(spec: ServiceSpec): number {
  const mode = spec.mode?.mode
  if (mode?.$case === 'replicated') return mode.value.replicas + SPARE_NODES
  return mode?.$case === 'replicatedJob' ? 1 + SPARE_NODES : Infinity
}
