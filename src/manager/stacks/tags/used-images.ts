/** Lists the images whose tags the daily check looks up. */
import type { Service } from '../../../../proto/gen/objects.ts'
import { isClusterImage, registryOf } from '../../../shared/syntax/image-reference.ts'
import { parsePolicies } from '../../../shared/automation/policy.ts'
import { isPreview } from '../../facts/previews.ts'
import { containerOf } from '../../facts/service-state.ts'
import { listServices } from '../../facts/stack-index.ts'
import type { ReadView } from '../../store/index.ts'
import { imagesOfStack } from '../images/images.ts'
import { listHeldVersions } from '../releases/model/tags.ts'

export interface UsedImage {
  /** With its tag and digest. */
  readonly reference: string
  /** A service's image was built from it. */
  readonly isBase: boolean
  /** '' if the cluster has no login for it. */
  readonly registryAuth: string
}

/** Returns the images that a stack's services run or mount, and the base images of their builds. */
export function listUsedImages(view: ReadView, stack: string): readonly UsedImage[] {
  if (isPreview(view, stack)) return []
  const services = listServices(view, stack)
  // The image updater reports on its services itself.
  const withoutUpdates = services.filter(({ spec }) => parsePolicies(spec).image === undefined)
  return [...withoutUpdates.flatMap(listPulledImages), ...listBases(view, stack, services)]
}

function listPulledImages({ spec }: Service): readonly UsedImage[] {
  const container = containerOf(spec)
  return listHeldVersions(spec).map(({ reference }) => ({
    reference,
    isBase: false,
    registryAuth: reference === container?.image ? container.registryAuth : '',
  }))
}

function listBases(view: ReadView, stack: string, services: readonly Service[]): readonly UsedImage[] {
  const builds = imagesOfStack(view, stack).flatMap((each) => each.builds)
  const images = new Set(services.flatMap(({ spec }) => containerOf(spec)?.image ?? []))
  const bases: (readonly [name: string, reference: string])[] = []
  // The loop also visits the parents that it adds.
  for (const image of images) {
    const ofImage = builds.filter((build) => build.image === image)
    // A release that reuses another user's build does not record its base images.
    const build = ofImage.find((each) => Object.keys(each.bases).length > 0) ?? ofImage[0]
    bases.push(...Object.entries(build?.bases ?? {}))
    for (const parent of build?.parents ?? []) images.add(parent)
  }

  // A build forgets its logins. Only a stack that follows a repository keeps some.
  const logins = new Map(Object.entries(view.get('gitSource', stack)?.registryAuth ?? {}))
  return bases
    .filter(([name, reference]) => !name.includes('@') && !isClusterImage(reference))
    .map(([name, reference]) => {
      const domain = registryOf(name)
      return { reference, isBase: true, registryAuth: logins.get(domain) ?? '' }
    })
}
