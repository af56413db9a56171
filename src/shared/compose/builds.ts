/** Decides which services are built. */
import { ignorePatterns, IgnoreRules } from '../api-types/dockerignore.ts'
import type { ReleaseBuild, ReleaseService } from '../api-types/releases.ts'
import { describeEffect } from '../risks/index.ts'
import { checkStoredBuilder, contextOf, listBuilders, toBuild, type Upload } from './build-contexts.ts'
import type { Conversion } from './conversion.ts'
import { isRemote, resolveFilePath } from './files.ts'
import { IMAGE_LABEL } from './names.ts'
import { locate } from './places.ts'
import type { ComposeService } from './schema.ts'

export interface ServiceImage {
  /** For a build, a name that stands for its result. */
  readonly image: string | undefined
  readonly build?: ReleaseBuild
  readonly uploads?: readonly Upload[]
}

/**
 * Returns where a service gets its image. It is built if the service, or another service that builds its `image`, has
 * `build`.
 */
export function findImage(conversion: Conversion, name: string, service: ComposeService): ServiceImage {
  const { stack, file, running, refuse, report } = conversion
  const image = service.image || undefined
  const [builder] = service.build ? [name] : listBuilders(conversion, image ?? '')
  if (builder === undefined) return { image }
  const source = file.project.services.get(builder) ?? {}
  if (image !== undefined && source.pull_policy === 'always') return { image }
  checkStoredBuilder(conversion, builder, file.storedValues?.has(image ?? '') === true)
  const place = `services.${builder}.build`
  const context = contextOf(source)
  const builtName = toImageName(`${stack}_${name}`)
  const current = running.get(name)
  const isPulled = image !== undefined && current !== undefined && current.labels[IMAGE_LABEL] !== builtName
  const path = resolveFilePath(file.directory, context)
  const isKept = conversion.keepsMissingFiles && current?.labels[IMAGE_LABEL] === builtName
  if (!isRemote(context) && (isKept || file.directory.inspect?.(path)?.kind === 'directory'))
    return { image: builtName, ...toBuild(conversion, name, builder) }
  const problem = isRemote(context)
    ? 'only directories of the project are built; clone the repository, and write its directory here'
    : file.directory.inspect
      ? `the directory ${context} does not exist`
      : 'a build needs the files of the project; deploy it with essaim stack deploy'
  if (image === undefined || (current !== undefined && !isPulled)) refuse(place, problem)
  else if (conversion.isNew(`${place}.context`)) report({ kind: 'skipped-build', image, reason: problem }, place)
  return { image: image ?? builtName }
}

/** Converts `pull_policy`. Policies with a period, such as `daily`, look the tag up in every release. */
export function toPullPolicy(service: ComposeService): Pick<ReleaseService, 'PullPolicy'> {
  const policy = service.pull_policy ?? ''
  if (/^(missing|if_not_present|never)$/.test(policy)) return { PullPolicy: 'missing' }
  return /^(always|refresh|daily|weekly|every_.+)$/.test(policy) ? { PullPolicy: 'always' } : {}
}

const toImageName = (service: string): string =>
  service
    .toLowerCase()
    .replaceAll(/[^a-z\d]+/g, '-')
    .replace(/^-|-$/g, '')

/** Adds `Upload.warning` to a context whose `.git` a build copies. Some builds need it to find their version. */
export function withHistoryWarning(
  { file }: Conversion,
  upload: Upload,
  images: readonly (ServiceImage & { readonly name: string })[],
): Upload {
  const copier = images.find(({ uploads = [] }) => uploads.some((each) => each.id === upload.id && each.isCopiedWhole))
  if (copier === undefined) return upload
  const directory = file.directory.inspect?.(upload.path)
  const hasHistory = directory?.kind === 'directory' && directory.names.includes('.git')
  const isChosen = new IgnoreRules(upload.ignore).excludes('.git') || ignorePatterns(upload.ignore).includes('!.git')
  if (!hasHistory || isChosen) return upload
  const place = `services.${copier.name}.build`
  const text = describeEffect({ kind: 'history-in-image' })
  return { ...upload, warning: `${locate(file, place)}: ${place}: ${text}` }
}
