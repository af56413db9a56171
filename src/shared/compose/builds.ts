/** Converts `build`. Follows compose-spec, build.md. */
import { IgnoreRules } from '../api-types/dockerignore.ts'
import type { ReleaseBuild } from '../api-types/releases.ts'
import { resolvePath } from '../base/clean-path.ts'
import { taggedImage } from '../syntax/image-reference.ts'
import type { Conversion } from './conversion.ts'
import { isRemote, readText } from './files.ts'
import { valueOf } from './interpolate.ts'
import { buildOf, listed, parseHosts, parsePairs } from './merge.ts'
import { hostPath } from './mounts.ts'
import { IMAGE_LABEL, nameOf } from './names.ts'
import { isRecord } from './schema.ts'
import { readPayload } from './stack.ts'
import { checkBuild } from './unsupported.ts'
import { filled, given, parseBool, parseBytes, parseLabels, parseText, tree, type Tree } from './values.ts'

/** Files that the client sends to the cluster before the release. */
export interface Upload {
  /** Stands in the request's `Context` fields until `withContexts` replaces it by the digest. */
  readonly id: string
  /** An absolute path. For a file, the tree has only this file, under its own name. */
  readonly path: string
  readonly kind: 'context' | 'folder' | 'file'
  /** The text of the `.dockerignore` that applies. Empty for what is no build context. */
  readonly ignore: string
  /** The files of the project's build secrets. They are left out of a context, which the build node keeps on its disk. */
  readonly without?: readonly string[]
}

export interface ServiceImage {
  /** For a build, a name that stands for its result. */
  readonly image: string | undefined
  readonly build?: ReleaseBuild
  readonly upload?: Upload
}

/** Returns where a service gets its image. It is built if the service, or another one with the same `image`, has `build`. */
export function findImage(conversion: Conversion, name: string, service: Tree): ServiceImage {
  const { stack, file, services, running, mayChange, refuse, warn } = conversion
  const image = parseText(service['image']) || undefined
  const [builder, source] = [[name, service] as const, ...services].find(
    ([other, each]) => each['build'] && (other === name || isSameImage(parseText(each['image']), image)),
  ) ?? [name, undefined]
  if (source === undefined || (image !== undefined && source['pull_policy'] === 'always')) return { image }
  const place = `services.${builder}.build`
  const build = buildOf(source['build'])
  const context = parseText(build['context']) ?? '.'
  const builtName = toImageName(`${stack}_${name}`)
  const current = running.get(name)
  const isPulled = image !== undefined && current !== undefined && current.labels[IMAGE_LABEL] !== builtName
  if (
    isPulled &&
    source['pull_policy'] !== 'build' &&
    !mayChange(builder, 'build', `be built, instead of using ${taggedImage(image)}`)
  )
    return { image }
  const path = hostPath(context, file.folder)
  const isKept = conversion.keepsMissingFiles && current?.labels[IMAGE_LABEL] === builtName
  if (!isRemote(context) && (isKept || file.folder.inspect?.(path)?.kind === 'folder'))
    return { image: builtName, ...toBuild(conversion, place, { ...build, platform: source['platform'] }, path) }
  const problem = isRemote(context)
    ? 'only folders of the project are built; clone the repository, and write its folder here'
    : file.folder.inspect
      ? `the folder ${context} does not exist`
      : 'a build needs the files of the project; deploy it with essaim stack deploy'
  if (image === undefined || (current !== undefined && !isPulled)) refuse(place, problem)
  else warn(place, `the image ${image} is used: ${problem}`)
  return { image: image ?? builtName }
}

export const isSameImage = (left: string | undefined, right: string | undefined): boolean =>
  left !== undefined && right !== undefined && left !== '' && taggedImage(left) === taggedImage(right)

const toImageName = (service: string): string =>
  service
    .toLowerCase()
    .replaceAll(/[^a-z\d]+/g, '-')
    .replace(/^-|-$/g, '')

function toBuild(conversion: Conversion, place: string, build: Tree, path: string): Omit<ServiceImage, 'image'> {
  const { folder, environment } = conversion.file
  checkBuild(conversion, place, build)
  const inline = parseText(build['dockerfile_inline'])
  if (inline !== undefined && build['dockerfile'])
    conversion.refuse(`${place}.dockerfile_inline`, 'cannot be combined with dockerfile; remove one of them')
  const candidates = build['dockerfile'] ? [String(build['dockerfile'])] : ['Dockerfile', 'dockerfile']
  const existing = (paths: readonly string[]): string | undefined =>
    paths.map((each) => resolvePath(path, each)).find((each) => folder.read(each) !== undefined)
  const dockerfile = existing(candidates) ?? resolvePath(path, candidates[0] ?? '')
  const ignoreFile = existing([...(inline === undefined ? [`${dockerfile}.dockerignore`] : []), '.dockerignore'])
  const ignore = ignoreFile === undefined ? '' : readText(folder, ignoreFile)
  const without = listSecretFiles(conversion)
  const upload: Upload = {
    id: `context ${path} ${ignoreFile ?? ''}`,
    path,
    kind: 'context',
    ignore,
    ...(without.length > 0 && { without }),
  }
  // An argument without a value that the client lacks keeps the default of the Dockerfile.
  const args = Object.entries(parsePairs(build['args'])).map(([key, value]) => [
    key,
    value ?? valueOf(environment, key),
  ])
  const platforms = listed(build['platforms'])
  const optional = given({
    Args: filled(Object.fromEntries(args) as Tree),
    Target: parseText(build['target']) || undefined,
    Labels: filled(parseLabels(build['labels'])),
    Secrets: filled(toSecrets(conversion, `${place}.secrets`, build['secrets'])),
    Platform: parseText(build['platform'] ?? (platforms.length === 1 ? platforms[0] : undefined)),
    ExtraHosts: build['extra_hosts'] ? parseHosts(build['extra_hosts']) : undefined,
    Network: build['network'] === 'none' ? 'none' : undefined,
    ShmSize: parseBytes(`${place}.shm_size`, build['shm_size']),
    NoCache: parseBool(build['no_cache']),
    Pull: parseBool(build['pull']),
  })
  const isLeftOpen = conversion.keepsMissingFiles && folder.read(dockerfile) === undefined
  const Dockerfile = inline ?? (isLeftOpen ? '' : readText(folder, dockerfile, `${place}.dockerfile`))
  return { upload, build: { Context: upload.id, Dockerfile, ...optional } }
}

/** They hold passwords, or the whole history of the project. */
const PRIVATE_NAMES = ['.env', '.env.local', '.git']
/** `COPY . .` and `ADD --chown=app ./ /app`, but not from another stage. */
const COPIES_ALL = /^[ \t]*(?:COPY|ADD)[ \t]+(?:--(?!from=|exclude=)\S+[ \t]+)*(?:\[ *")?(?:\.\/?|\*)["\s]/im

/** Warns once for each context whose private files a build copies. */
export function warnOfPrivateFiles(
  conversion: Conversion,
  images: readonly (ServiceImage & { readonly name: string })[],
): void {
  const seen = new Set<string>()
  for (const { name, build, upload } of images) {
    if (upload === undefined || seen.has(upload.id) || !COPIES_ALL.test(build?.Dockerfile ?? '')) continue
    seen.add(upload.id)
    const folder = conversion.file.folder.inspect?.(upload.path)
    const rules = new IgnoreRules(upload.ignore)
    const copied = PRIVATE_NAMES.filter(
      (each) =>
        folder?.kind === 'folder' &&
        folder.names.includes(each) &&
        !rules.excludes(each) &&
        !upload.without?.includes(resolvePath(upload.path, each)),
    )
    if (copied.length > 0)
      conversion.warn(
        `services.${name}.build`,
        `the Dockerfile copies ${copied.join(' and ')} into the image; add ${copied.length > 1 ? 'them' : 'it'} to .dockerignore`,
      )
  }
}

export const referencesIn = (value: unknown): readonly Tree[] =>
  listed(value).map((each) => (isRecord(each) ? each : { source: each }))

function listSecretFiles({ file, services }: Conversion): readonly string[] {
  const used = [...services.values()].flatMap(({ build }) => referencesIn(tree(build)['secrets']))
  const paths = used.map(({ source }) => tree(tree(file.tree['secrets'])[String(source)])['file'])
  return paths.flatMap((path) => (typeof path === 'string' ? hostPath(path, file.folder) : []))
}

/** Returns the content of each secret by its id in the Dockerfile. */
function toSecrets({ file, keepsMissingFiles, refuse }: Conversion, place: string, value: unknown): Tree {
  const declared = tree(file.tree['secrets'])
  const entries = referencesIn(value).flatMap(({ source, target }) => {
    const key = String(source)
    if (Object.hasOwn(declared, key) && !nameOf('secrets', key, tree(declared[key]), '').external)
      return [
        [
          parseText(target) ?? key,
          readPayload(`secrets.${key}`, tree(declared[key]), file, keepsMissingFiles),
        ] as const,
      ]
    refuse(place, `declare ${key} under secrets with file or environment; a build cannot read a secret of the cluster`)
    return []
  })
  return Object.fromEntries(entries)
}
