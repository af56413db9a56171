/** Reads one `build` section, apart from its contexts. Follows compose-spec, build.md. */
import type { BuildOptions } from '../api-types/releases.ts'
import { resolvePath } from '../base/clean-path.ts'
import type { Conversion } from './conversion.ts'
import { readText } from './files.ts'
import { valueOf } from './interpolate.ts'
import type { ComposeFile } from './load.ts'
import { listed, parseHosts, parsePairs } from './merge.ts'
import { hostPath } from './mounts.ts'
import { nameOf } from './names.ts'
import { isRecord } from './schema.ts'
import { readPayload } from './stack.ts'
import { checkBuild } from './unsupported.ts'
import { filled, given, parseBool, parseBytes, parseLabels, parseText, tree, type Tree } from './values.ts'

export interface BuildSection {
  readonly options: Omit<BuildOptions, 'Context'>
  /** The path of the file that excludes files from the context. It may not exist. */
  readonly ignoreFile: string
}

interface BuildPlace {
  /** The path of the build context. */
  readonly path: string
  /** For a caller without the project's files. */
  readonly earlierDockerfile: string
}

/** @throws invalid-argument `compose-file` */
export function readBuildSection(
  conversion: Conversion,
  service: string,
  build: Tree,
  { path, earlierDockerfile }: BuildPlace,
): BuildSection {
  const place = `services.${service}.build`
  const { directory, environment } = conversion.file
  checkBuild(conversion, place, build)
  const inline = parseText(build['dockerfile_inline'])
  if (inline !== undefined && build['dockerfile'])
    conversion.refuse(`${place}.dockerfile_inline`, 'cannot be combined with dockerfile; remove one of them')
  const candidates = build['dockerfile'] ? [String(build['dockerfile'])] : ['Dockerfile', 'dockerfile']
  const existing = (paths: readonly string[]): string | undefined =>
    paths.map((each) => resolvePath(path, each)).find((each) => directory.read(each) !== undefined)
  const dockerfile = existing(candidates) ?? resolvePath(path, candidates[0] ?? '')
  const ignoreFile =
    existing(inline === undefined ? [`${dockerfile}.dockerignore`] : []) ?? resolvePath(path, '.dockerignore')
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
    Platform: parseText(build['platform'] || (platforms.length === 1 ? platforms[0] : undefined)) || undefined,
    ExtraHosts: build['extra_hosts'] ? parseHosts(build['extra_hosts']) : undefined,
    Network: build['network'] === 'none' ? 'none' : undefined,
    ShmSize: parseBytes(`${place}.shm_size`, build['shm_size']),
    NoCache: parseBool(build['no_cache']),
    Pull: parseBool(build['pull']),
  })
  const isLeftOpen = conversion.keepsMissingFiles && directory.read(dockerfile) === undefined
  const Dockerfile = inline ?? (isLeftOpen ? earlierDockerfile : readText(directory, dockerfile, `${place}.dockerfile`))
  return { options: { Dockerfile, ...optional }, ignoreFile }
}

/** Includes the services with a profile, because they may build a base image. */
export const listBuildSections = (file: ComposeFile): readonly Tree[] =>
  Object.values(tree(file.tree['services'])).map((service) => tree(tree(service)['build']))

export const referencesIn = (value: unknown): readonly Tree[] =>
  listed(value).map((each) => (isRecord(each) ? each : { source: each }))

export function listSecretFiles(file: ComposeFile): readonly string[] {
  const used = listBuildSections(file).flatMap((build) => referencesIn(build['secrets']))
  const paths = used.map(({ source }) => tree(tree(file.tree['secrets'])[String(source)])['file'])
  return paths.flatMap((path) => (typeof path === 'string' ? hostPath(path, file.directory) : []))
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
