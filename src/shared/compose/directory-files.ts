/** Chooses the files that a volume gets from its directory of the project. */
import { DATABASES } from '../api-types/known-databases.ts'
import { PLACEHOLDER_FILES } from '../api-types/releases.ts'
import { MAX_SEED_FILES, SEED_DIRECTORY, type UntrackedChoice } from '../api-types/seeds.ts'
import { repositoryOf } from '../syntax/image-reference.ts'
import type { Conversion } from './conversion.ts'
import { isDataFile } from './data-files.ts'
import { basename, type DirectoryEntry } from './files.ts'
import { holdsGitCredentials, listSecretFiles } from './private-files.ts'
import { cleanTarget, isBelow, overlap, type ProjectMount } from './project-mounts.ts'

/** A file, a link or an empty directory. */
export interface DirectoryFile {
  /** Relative to the volume's directory. */
  readonly path: string
  readonly isTracked: boolean
  readonly isOfDatabase: boolean
  /** It only keeps a directory in existence. */
  readonly isPlaceholder: boolean
  readonly isEmptyDirectory: boolean
}

export interface DirectorySource {
  readonly path: string
  /** A known database keeps its files there. */
  readonly isOfDatabase: boolean
  /** The absolute paths that the project mounts. Nothing else is read, because a deployer may have made the volume. */
  readonly mounted: readonly string[]
  /** The absolute paths of directories in it that are other volumes. */
  readonly without: readonly string[]
}

/** Redis keeps its configuration beside its files, which `isDataFile` recognises. */
const SERVERS = DATABASES.filter(({ usesWorkingDirectory }) => usesWorkingDirectory !== true)
const MARKERS = SERVERS.flatMap(({ files }) => files)
/** Nobody means to deploy these. */
const IGNORED = ['.git', '.DS_Store', SEED_DIRECTORY]

/** Returns whether the mount has the data directory of its service's database server. */
export function holdsDatabase({ services }: Conversion, { service, target, isReadOnly }: ProjectMount): boolean {
  const { image, environment } = services.get(service) ?? {}
  const name = repositoryOf(image ?? '')
  const server = SERVERS.find((each) => each.image.test(name))
  if (server === undefined || isReadOnly) return false
  const named = server.directoryVariables.flatMap((variable) => environment?.[variable] ?? [])
  return [...named, ...server.directories].map(cleanTarget).some((path) => path === target || isBelow(path, target))
}

/**
 * Yields the files below a directory, except those of secrets and git's credentials. It follows no link, and reads only
 * as far as the caller iterates.
 *
 * @param includes gets an absolute path, and returns false to skip it with all that it contains
 */
export function* walkFiles(
  conversion: Conversion,
  source: DirectorySource,
  includes: (path: string, isDirectory: () => boolean) => boolean = () => true,
): Generator<DirectoryFile> {
  const { inspect } = conversion.file.directory
  const secrets = listSecretFiles(conversion.file)
  const hasMarker = (whole: string, names: readonly string[]): boolean =>
    MARKERS.some((marker) => names.includes(marker.replace(/\/.*/, '')) && inspect?.(`${whole}/${marker}`))
  function* visit(path: string, found: DirectoryEntry | undefined, isInDatabase: boolean): Generator<DirectoryFile> {
    const whole = path === '' ? source.path : `${source.path}/${path}`
    const isTracked = conversion.isTracked(whole)
    const isDirectory = found?.kind === 'directory' && (path === '' || found.isLink !== true)
    const names = isDirectory ? found.names.filter((name) => !IGNORED.includes(name)).sort() : []
    const isOfDatabase =
      isInDatabase ||
      (isDirectory ? hasMarker(whole, names) : isDataFile(path, found?.kind === 'file' ? found.start : undefined)) ||
      basename(whole) === 'appendonlydir'
    const isPlaceholder = isDirectory || PLACEHOLDER_FILES.includes(basename(path))
    if (names.length === 0 && (path !== '' || found?.kind === 'other'))
      yield { path, isTracked: isTracked && path !== '', isOfDatabase, isPlaceholder, isEmptyDirectory: isDirectory }
    for (const name of names) {
      const inner = `${whole}/${name}`
      if (source.without.includes(inner) || !source.mounted.some((each) => overlap(each, inner))) continue
      if (secrets.includes(inner) || holdsGitCredentials(inner)) continue
      if (!includes(inner, () => isPlainDirectory(inspect?.(inner)))) continue
      yield* visit(path === '' ? name : `${path}/${name}`, inspect?.(inner), isOfDatabase)
    }
  }
  yield* visit('', inspect?.(source.path), source.isOfDatabase)
}

const isPlainDirectory = (entry: DirectoryEntry | undefined): boolean =>
  entry?.kind === 'directory' ? entry.isLink !== true : entry?.kind === 'other' && entry.isDirectory === true

export interface SeedChoice {
  readonly choice: UntrackedChoice | undefined
  /** No complete release has used the volume yet. */
  readonly isNew: boolean
  /** An earlier release has sent files to the volume. */
  readonly hasSeed: boolean
}

export interface SeedPaths {
  /** Each release writes the changes of these. */
  readonly shipped: readonly string[]
  /** A new volume gets these. Empty if it needs no more than `shipped`. */
  readonly copied: readonly string[]
}

/**
 * A database is never shipped, but a new volume gets a copy of it wherever it gets the files around it. The lists stop
 * one file beyond `MAX_SEED_FILES`.
 */
export function chooseFiles(
  conversion: Conversion,
  source: DirectorySource,
  { choice, isNew, hasSeed }: SeedChoice,
): SeedPaths {
  const withUntracked = choice === 'ship' || (choice === 'copy' && isNew)
  const files = [
    ...walkFiles(conversion, source, (path) => withUntracked || conversion.isTracked(path)).take(MAX_SEED_FILES + 1),
  ].filter(({ isTracked }) => isTracked || withUntracked)
  // A database refuses to initialise a directory that has a `.gitkeep`.
  const listPaths = (chosen: readonly DirectoryFile[]): readonly string[] =>
    !hasSeed && chosen.every(({ path }) => PLACEHOLDER_FILES.includes(path)) ? [] : chosen.map(({ path }) => path)
  const shipped = listPaths(files.filter((file) => (file.isTracked || choice === 'ship') && !file.isOfDatabase))
  const all = listPaths(files)
  return { shipped, copied: isNew && all.length > shipped.length ? all : [] }
}
