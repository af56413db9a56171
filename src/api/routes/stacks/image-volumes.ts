/** Finds out which volumes the images of a release declare. The leader gives them to the slots of the services. */
import type { BuildSpec, ReleaseService } from '../../../../proto/gen/objects.ts'
import { nameOf, imagesIn } from '../../../shared/service-spec/lookups.ts'
import { hasClass } from '../../../shared/base/errors.ts'
import { parseDockerfile, predictPaths } from '../../../shared/dockerfile/index.ts'
import { toImageVolumes } from '../../../shared/service-spec/slot-volumes.ts'
import type { ImageConfigLookup } from './route-ports.ts'

/**
 * Adds `imageVolumes` or `dockerfile` to the entry. Adds nothing if the image cannot be read, or already runs: the
 * leader knows its volumes then, and registries limit the requests of one client.
 *
 * @param service its image must be pinned, with the user's permissions
 */
export async function withImageVolumes(lookup: ImageConfigLookup, service: ReleaseService): Promise<ReleaseService> {
  const { name, spec } = service
  if (spec?.task?.runtime?.$case !== 'container' || spec.mode?.mode?.$case.endsWith('Job') === true) return service
  const { image, registryAuth } = spec.task.runtime.value
  const build = lookup.builds.find((each) => each.name === image)
  if (build !== undefined) return { ...service, dockerfile: readDockerfile(build) }
  const current = lookup.existing.find((each) => nameOf(each) === name)
  // Without a digest, the registry was out of reach, or the user wants no lookups.
  if (!image.includes('@') || imagesIn(current?.spec?.task)[0] === image) return service
  const config = await lookup.findImageConfig(image, registryAuth, current)
  return config ? { ...service, imageVolumes: { image, paths: toImageVolumes(config.volumes) } } : service
}

/** Returns undefined for a Dockerfile with a mistake, which its build reports. */
function readDockerfile(build: BuildSpec): ReleaseService['dockerfile'] {
  try {
    const { volumes } = predictPaths(parseDockerfile(build.dockerfile), build)
    return { volumes: toImageVolumes(volumes) }
  } catch (error) {
    if (hasClass(error, 'invalid-argument')) return undefined
    throw error
  }
}
