/** Lists the images that `essaim compose pull` looks up. */
import { tagIn } from '../syntax/image-reference.ts'
import { contextOf, listBuilders } from './build-contexts.ts'
import { isRemote, resolveFilePath } from './files.ts'
import type { ComposeFile } from './load.ts'
import { withoutDots } from './names.ts'
import { selectEnabled } from './profiles.ts'
import type { ComposeService } from './schema.ts'
import { enableServices, listWithDependencies, type ServiceSelection } from './selection.ts'

export interface PullSelection extends ServiceSelection {
  readonly stack: string
  /** Replaces the `pull_policy` of all services. */
  readonly policy: string | undefined
  /** Skip a service with `build` even if a release would pull its image. */
  readonly skipsBuildable: boolean
}

export interface ImageToPull {
  /** The first service that uses the image, as the file names it. */
  readonly service: string
  readonly image: string
  readonly onlyIfMissing: boolean
}

export interface PullList {
  readonly images: readonly ImageToPull[]
  readonly skipped: readonly { readonly service: string; readonly reason: string }[]
}

/**
 * Returns the images of the selected services, of their `pre_start` steps and of their mounts, each once.
 * @throws not-found `service-not-found`
 */
export function listImagesToPull(loaded: ComposeFile, options: PullSelection): PullList {
  const file = enableServices(loaded, options.services)
  const images = new Map<string, ImageToPull>()
  const skipped: PullList['skipped'][number][] = []
  for (const [name, service] of listSelected(file, options)) {
    const policy = options.policy ?? service.pull_policy ?? ''
    const reason = findReasonToSkip(file, options, name, policy)
    if (reason !== undefined) skipped.push({ service: name, reason })
    if (policy === 'never') continue

    for (const image of listImages(service).filter((each) => reason === undefined || each !== service.image)) {
      // Compose pulls `latest` in spite of this policy.
      const onlyIfMissing = ['missing', 'if_not_present'].includes(policy) && !tagIn(image).endsWith(':latest')
      if (images.get(image)?.onlyIfMissing !== false) images.set(image, { service: name, image, onlyIfMissing })
    }
  }
  return { images: [...images.values()], skipped }
}

function listSelected(file: ComposeFile, { services, withDependencies }: ServiceSelection) {
  const named = withDependencies ? listWithDependencies(file, services) : new Set(services.map(withoutDots))
  return [...selectEnabled(file.project, file.environment)].filter(([name]) => named.size === 0 || named.has(name))
}

function listImages(service: ComposeService): readonly string[] {
  const containers = [service, ...(service.pre_start ?? [])]
  const mounts = containers.flatMap(({ volumes = [] }) => volumes).filter(({ type }) => type === 'image')
  return [...containers.flatMap(({ image }) => image || []), ...mounts.flatMap(({ source }) => source ?? [])]
}

/** Returns why the service's own image is not pulled. It is built under the same conditions as in `findImage`. */
function findReasonToSkip(file: ComposeFile, options: PullSelection, name: string, policy: string): string | undefined {
  if (policy === 'never' || policy === 'build') return `its pull_policy is ${policy}`
  const { services } = file.project
  const { image = '', build } = services.get(name) ?? {}
  const [builder] = build ? [name] : listBuilders({ stack: options.stack, file, services }, image)
  const source = services.get(builder ?? '')
  if (source === undefined) return undefined

  const context = contextOf(source)
  const hasContext =
    !isRemote(context) && file.directory.inspect?.(resolveFilePath(file.directory, context))?.kind === 'directory'
  const isPulled = image !== '' && (source.pull_policy === 'always' || !hasContext)
  return isPulled && !options.skipsBuildable ? undefined : 'its image is built'
}
