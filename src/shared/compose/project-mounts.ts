/** Finds the entries of `volumes` whose source is on the client's machine. */
import type { Mount } from '../api-types/containers.ts'
import { PLACEHOLDER_FILES } from '../api-types/releases.ts'
import { resolvePath } from '../base/clean-path.ts'
import type { Conversion } from './conversion.ts'
import { isDataFile } from './data-files.ts'
import { basename, isAbsolute, relative, resolveFilePath, type DirectoryEntry } from './files.ts'
import type { ComposeFile } from './load.ts'
import type { ServiceVolume } from './schema.ts'

export interface ProjectDirectory {
  readonly path: string
  /** The same on every client: `./data`, `../data` or `~/data`. */
  readonly name: string
}

export interface ProjectMount extends ProjectDirectory {
  readonly service: string
  /** Its position in `volumes`. */
  readonly index: number
  readonly place: string
  readonly entry: ServiceVolume
  /** As it was written. */
  readonly source: string
  readonly target: string
  readonly isReadOnly: boolean
  /** What the client has at the path. The home directory is never read, so it counts as missing. */
  readonly found: DirectoryEntry | undefined
  /** The running service's mount at the same target, in the Engine API's form. */
  readonly current: Mount | undefined
}

const LIKE_A_FILE =
  /\.(conf|cfg|cnf|config|ini|env|json|toml|xml|ya?ml|properties|pem|crt|key|sql|sh|[jt]s|py|php|html|txt)$|file$/i

export const cleanTarget = (target = ''): string => resolvePath('/', target)
export const isBelow = (path: string, directory: string): boolean => path.startsWith(directory.replace(/\/?$/, '/'))
export const overlap = (a: string, b: string): boolean => a === b || isBelow(a, b) || isBelow(b, a)
export const isInHome = ({ name }: ProjectDirectory): boolean => name.startsWith('~')

export const isEmpty = (found: DirectoryEntry | undefined): boolean =>
  found === undefined || (found.kind === 'directory' && found.names.every((name) => PLACEHOLDER_FILES.includes(name)))

/** A missing path counts as a directory, unless its name is a file's. */
export function mayBeDirectory({ path, name, found }: ProjectMount): boolean {
  if (found !== undefined) return found.kind === 'directory' || (found.kind === 'other' && found.isDirectory === true)
  return name === '~/.config' || !isLikeFile(path)
}

const isLikeFile = (path: string): boolean => LIKE_A_FILE.test(basename(path)) || isDataFile(path, undefined)

/** Returns the absolute paths that Compose would create. It does so for the short form, even if a file is meant. */
export function listCreatedHostPaths({ services }: Conversion): readonly string[] {
  const entries = [...services.values()].flatMap(({ volumes }) => volumes ?? [])
  const sources = entries.filter(({ isShortForm }) => isShortForm).flatMap(({ source }) => source ?? [])
  return [...new Set(sources.filter((path) => isAbsolute(path) && !isLikeFile(path)).map(cleanTarget))]
}

export const useVolume = ({ target }: ProjectMount): string => `use a named volume, as in data:${target}`

/** Returns the absolute paths of the directories that the project mounts, including missing ones. */
export function listMountedDirectories(file: ComposeFile): readonly string[] {
  const { services } = file.project
  const mounts = listProjectMounts({ file, services, running: new Map() })
  const directories = mounts.filter((mount) => mayBeDirectory(mount) && !isInHome(mount)).map(({ path }) => path)
  return [...new Set(directories)]
}

/** Returns the absolute paths of the single files that the project mounts. */
export function listMountedFiles(file: ComposeFile): readonly string[] {
  const mounts = listProjectMounts({ file, services: file.project.services, running: new Map() })
  return mounts.filter(({ found }) => found?.kind === 'file').map(({ path }) => path)
}

type Project = Pick<Conversion, 'file' | 'services' | 'running'>

export function listProjectMounts(conversion: Project): readonly ProjectMount[] {
  return [...conversion.services].flatMap(([name, service]) =>
    (service.volumes ?? []).flatMap((entry, index) => toProjectMount(conversion, name, entry, index) ?? []),
  )
}

function toProjectMount(
  { file: { directory }, running }: Project,
  service: string,
  entry: ServiceVolume,
  index: number,
): ProjectMount | undefined {
  const source = entry.source ?? ''
  if (entry.type !== 'bind' || source === '' || isAbsolute(source) || !entry.target.startsWith('/')) return undefined
  const path = resolveFilePath(directory, source)
  const isHome = source.startsWith('~')
  const target = cleanTarget(entry.target)
  return {
    service,
    index,
    place: `services.${service}.volumes[${index}]`,
    entry,
    source,
    path,
    name: isHome ? `~${resolvePath('/', source.slice(1))}`.replace(/\/$/, '') : relative(directory.workingDir, path),
    target,
    isReadOnly: entry.read_only === true,
    found: isHome ? undefined : directory.inspect?.(path),
    current: running.get(service)?.mounts.find(({ Target }) => cleanTarget(Target) === target),
  }
}
