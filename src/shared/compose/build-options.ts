/** Reads one `build` section, apart from its contexts. Follows compose-spec, build.md. */
import type { BuildOptions } from '../api-types/releases.ts'
import { resolvePath } from '../base/clean-path.ts'
import type { Conversion } from './conversion.ts'
import { readText, resolveFilePath } from './files.ts'
import { valueOf, type Environment } from './interpolate.ts'
import type { ComposeFile } from './load.ts'
import type { ComposeBuild, ComposeService, PayloadReference } from './schema.ts'
import { readPayload } from './stack.ts'
import { checkBuild } from './unsupported.ts'
import { filled, given } from './values.ts'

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
  { build = {}, platform }: ComposeService,
  { path, earlierDockerfile }: BuildPlace,
): BuildSection {
  const place = `services.${service}.build`
  const { directory, environment } = conversion.file
  checkBuild(conversion, place, build)
  const inline = build.dockerfile_inline
  if (inline !== undefined && build.dockerfile)
    conversion.refuse(`${place}.dockerfile_inline`, 'cannot be combined with dockerfile; remove one of them')
  const candidates = build.dockerfile ? [build.dockerfile] : ['Dockerfile', 'dockerfile']
  const existing = (paths: readonly string[]): string | undefined =>
    paths.map((each) => resolvePath(path, each)).find((each) => directory.read(each) !== undefined)
  const dockerfile = existing(candidates) ?? resolvePath(path, candidates[0] ?? '')
  const ignoreFile =
    existing(inline === undefined ? [`${dockerfile}.dockerignore`] : []) ?? resolvePath(path, '.dockerignore')
  const onlyPlatform = build.platforms?.length === 1 ? build.platforms[0] : undefined
  const optional = given<Omit<BuildOptions, 'Context' | 'Dockerfile'>>({
    Args: filled(toArguments(build, environment)),
    Target: build.target || undefined,
    Labels: filled(build.labels ?? {}),
    Secrets: filled(readSecrets(conversion, `${place}.secrets`, build)),
    Platform: platform || onlyPlatform || undefined,
    ExtraHosts: build.extra_hosts,
    Network: build.network === 'none' ? 'none' : undefined,
    ShmSize: build.shm_size,
    NoCache: build.no_cache,
    Pull: build.pull,
  })
  const isLeftOpen = conversion.keepsMissingFiles && directory.read(dockerfile) === undefined
  const Dockerfile = inline ?? (isLeftOpen ? earlierDockerfile : readText(directory, dockerfile, `${place}.dockerfile`))
  return { options: { Dockerfile, ...optional }, ignoreFile }
}

/** An argument without a value takes the client's variable. If that is not set, the Dockerfile's default applies. */
function toArguments({ args = {} }: ComposeBuild, environment: Environment): Record<string, string> {
  const values = new Map<string, string>()
  for (const [name, written] of Object.entries(args)) {
    const value = written ?? valueOf(environment, name)
    if (value !== undefined) values.set(name, value)
  }
  return Object.fromEntries(values)
}

/** Includes the services with a profile, because they may build a base image. */
export const listBuildSecrets = ({ project }: ComposeFile): readonly PayloadReference[] =>
  [...project.services.values()].flatMap(({ build }) => build?.secrets ?? [])

export function listBuildSecretFiles(file: ComposeFile): readonly string[] {
  const paths = listBuildSecrets(file).flatMap(({ source }) => file.project.secrets.get(source)?.file ?? [])
  return paths.map((path) => resolveFilePath(file.directory, path))
}

/** Returns the content of each secret in base64, by its id in the Dockerfile. */
function readSecrets(
  { file, keepsMissingFiles, refuse }: Conversion,
  place: string,
  build: ComposeBuild,
): Record<string, string> {
  const contents = new Map<string, string>()
  for (const { source, target = source } of build.secrets ?? []) {
    const secret = file.project.secrets.get(source)
    if (secret === undefined || secret.external) {
      refuse(
        place,
        `declare ${source} under secrets with file or environment; a build cannot read a secret of the cluster`,
      )
      continue
    }
    const content = readPayload(`secrets.${source}`, secret, file, keepsMissingFiles)
    if (content !== undefined) contents.set(target, content)
  }
  return Object.fromEntries(contents)
}
