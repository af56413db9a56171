/**
 * Finds the images that a prune must keep on a manager. In a cluster without a registry, the manager may have the only
 * copy, and no container that uses it: the tasks run elsewhere, or the service is scaled to zero.
 */
import { type ServiceSpec } from '../../../proto/gen/objects.ts'
import type { ControlClient } from '../../api/control-client.ts'
import type { ImageService } from '../../runtime/image/contract.ts'
import { hasCode, ignoreFailedRequest } from '../../shared/base/errors.ts'
import { untilAborted } from '../../shared/base/lifecycle.ts'
import type { SwarmNode } from '../node/swarm.ts'
import { imagesOfMount } from '../../shared/service-spec/mounts.ts'

/** Long enough for an election. */
const TIMEOUT_MS = 5_000

/**
 * Returns the images that services need for new tasks and for a rollback. Returns none on a worker. A prune must
 * also work when a full disk has stopped the managers. Any image that no registry can replace then counts as needed.
 */
export async function imagesOfServices(
  swarm: Pick<SwarmNode, 'manager'>,
  control: Pick<ControlClient, 'listServices'>,
  images: Pick<ImageService, 'digests'>,
): Promise<readonly string[]> {
  const signal = AbortSignal.timeout(TIMEOUT_MS)
  try {
    await untilAborted(swarm.manager.resumed(), signal)
    const { services } = await control.listServices({ filters: {} }, signal)
    return services.flatMap(({ spec, previousSpec }) => [...imagesOf(spec), ...imagesOf(previousSpec)])
  } catch (error) {
    ignoreFailedRequest(error)
    if (hasCode(error, 'not-a-manager')) return []
    return images.digests().flatMap(({ digest, isPulled }) => (isPulled ? [] : digest))
  }
}

function imagesOf(spec: ServiceSpec | undefined): readonly string[] {
  const runtime = spec?.task?.runtime
  if (runtime?.$case !== 'container') return []
  const { image, mounts } = runtime.value
  return [image, ...mounts.flatMap(imagesOfMount)]
}
