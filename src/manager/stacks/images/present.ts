/** Finds the image that a service has now. It corresponds to the local tag that Compose would run without a build. */
import { ImageBuild, ReleaseOrigin, ReleaseState, type BuildSpec } from '../../../../proto/gen/objects.ts'
import { nameOf, imagesIn } from '../../../shared/service-spec/lookups.ts'
import { listServices } from '../../facts/stack-index.ts'
import type { ReadView } from '../../store/index.ts'

/**
 * Returns the newest build of an image, whatever its inputs were. If the service has been deployed or rolled back
 * since, returns the build that it runs. So the image of a failed deployment counts only while there is no other.
 */
export function findPresentBuild(
  { view, stack }: { readonly view: ReadView; readonly stack: string },
  { name, service }: Pick<BuildSpec, 'name' | 'service'>,
): ImageBuild | undefined {
  const history = view
    .byName('release', stack)
    .toSorted((a, b) => b.number - a.number)
    .map((release) => {
      const builds = view.get('releaseImages', release.id)?.builds ?? []
      return { release, build: builds.find((each) => each.name === name && each.image !== '' && each.lost !== true) }
    })
  const builds = history.flatMap(({ build }) => build ?? [])
  const task = listServices(view, stack).find((each) => nameOf(each) === service)?.spec?.task
  const [image = ''] = imagesIn(task)
  if (!image.startsWith(`${name}:`)) return builds[0]

  const decisive = history
    .filter(({ release }) => release.state === ReleaseState.COMPLETE)
    .find(({ release, build }) => build !== undefined || release.origin === ReleaseOrigin.ROLLBACK)
  if (decisive?.build !== undefined && decisive.release.origin !== ReleaseOrigin.DEPLOY) return decisive.build

  // The release that has built the running image may have left the history.
  const architecture = task?.placement?.platforms[0]?.architecture ?? ''
  return builds.find((build) => build.image === image) ?? ImageBuild.create({ name, service, image, architecture })
}
