/** Starts the work on a release's images, and decides which nodes get them. */
import type { DeliveryStep } from '../../../../proto/gen/builds.ts'
import { ReleaseImages, type ImageBuild, type Release, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import { imagesIn } from '../../../shared/access/index.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { withBuiltImages } from './images.ts'
import { isUsable, nodesForService } from './nodes.ts'

/** A new task may start beside the old one, on a node that has none yet. */
const SPARE_NODES = 2
/** Nodes beyond this number fetch the image when they get a task. */
const MAX_DELIVERY_NODES = 100

/** Asks for the builds of a release, and for the delivery of its new images. The release's content must be stored. */
export function startImages(
  view: WriteView,
  { id, stack }: Pick<Release, 'id' | 'stack'>,
  builds: readonly ImageBuild[],
) {
  const ended = builds.every(({ image }) => image !== '') && planDelivery(view, id).images.length === 0
  if (!ended || builds.length > 0) view.create('releaseImages', { ...ReleaseImages.create(), id, stack, builds, ended })
}

/** Lists the images that the release brings to a service for the first time. */
export function planDelivery(view: ReadView, releaseId: string): DeliveryStep {
  const services = view.get('releaseContent', releaseId)?.services ?? []
  const images = services.flatMap(({ name, spec: stored }) => {
    if (stored === undefined) return []
    const spec = withBuiltImages(view, releaseId, stored)
    const present = imagesIn(view.byName('service', name)[0]?.spec?.task)
    const container = spec.task?.runtime?.$case === 'container' ? spec.task.runtime.value : undefined
    const nodeIds = nodesForService(view, spec)
      .filter(isUsable)
      .map(({ id }) => id)
      .slice(0, MAX_DELIVERY_NODES)
    return imagesIn(spec.task)
      .filter((reference) => !present.includes(reference))
      .map((reference) => {
        const registryAuth = reference === container?.image ? container.registryAuth : ''
        return { reference, registryAuth, nodeIds, count: Math.min(countNodes(spec), nodeIds.length) }
      })
  })
  return { images: images.filter(({ nodeIds }) => nodeIds.length > 0) }
}

function countNodes(spec: ServiceSpec): number {
  const mode = spec.mode?.mode
  if (mode?.$case === 'replicated') return mode.value.replicas + SPARE_NODES
  return mode?.$case === 'replicatedJob' ? 1 + SPARE_NODES : Infinity
}
