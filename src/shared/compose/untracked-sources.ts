/** Finds the secrets and read-only directories whose files git does not track, and which another checkout may lack. */
import type { UntrackedSources } from '../api-types/releases.ts'
import { resolvePath } from '../base/clean-path.ts'
import { hasCode } from '../base/errors.ts'
import type { Upload } from './build-contexts.ts'
import type { Conversion } from './conversion.ts'
import { walkFiles } from './directory-files.ts'
import { relative } from './files.ts'
import type { ComposeFile } from './load.ts'
import { hostPath } from './mounts.ts'
import { nameOf } from './names.ts'
import { isBelow, type ProjectDirectory } from './project-mounts.ts'

/** Each release stores so many names for a directory. */
const MAX_RECORDED_FILES = 10

interface Facts {
  readonly uploads: readonly Upload[]
  /** Says whether the file of a secret is not in git. */
  readonly isLocal: (path: string) => boolean
  /** Those of the running release. */
  readonly running: UntrackedSources | undefined
}

/** Returns the absolute paths of the secrets' files, by the keys of the secrets. */
export function listSecretPaths({ project, directory }: ComposeFile): ReadonlyMap<string, string> {
  const secrets = [...project.secrets]
  return new Map(secrets.flatMap(([key, { file }]) => (file === undefined ? [] : [[key, hostPath(file, directory)]])))
}

/**
 * Returns what the release takes from untracked files. Asks if a read-only directory would lose all that it has now.
 * @throws failed-precondition `git-failed`
 */
export function describeUntracked(conversion: Conversion, { uploads, isLocal, running }: Facts): UntrackedSources {
  const { file, stack } = conversion
  const Secrets = [...listSecretPaths(file)]
    .filter(([, path]) => isLocal(path))
    .map(([key]) => nameOf('secrets', key, file.project.secrets.get(key) ?? {}, stack).name)
  // A browser has no directories, and keeps those that run.
  if (file.directory.inspect === undefined) return { Secrets, Directories: running?.Directories ?? [] }

  const paths = new Set(uploads.filter(({ kind }) => kind === 'directory').map(({ path }) => path))
  const Directories = [...paths].map((path) => {
    const Name = relative(file.directory.workingDir, path)
    const before = running?.Directories.find((each) => each.Name === Name)?.Files ?? []
    return { Name, Files: checkDirectory(conversion, { path, name: Name }, before) }
  })
  return { Secrets, Directories: Directories.filter(({ Files }) => Files.length > 0) }
}

/** Returns the first untracked files of a read-only directory. @param before those of the running release */
function checkDirectory(
  conversion: Conversion,
  { path, name }: ProjectDirectory,
  before: readonly string[],
): readonly string[] {
  const exists = (file: string): boolean => {
    // A deployer may have stored the name, and must not learn about files outside the directory.
    const whole = resolvePath(path, file)
    return isBelow(whole, path) && conversion.file.directory.inspect?.(whole) !== undefined
  }
  const areAllGone = before.length > 0 && !before.some(exists)
  try {
    const files = listUntracked(conversion, path)
    // A build that gives its output new names has lost nothing.
    if (areAllGone && files.length === 0)
      conversion.report({ kind: 'lost-read-only-files', directory: name, files: before })
    return files
  } catch (error) {
    // The whole directory is sent anyway, so git's answer matters only for that question.
    if (hasCode(error, 'git-failed') && !areAllGone) return before
    throw error
  }
}

function listUntracked(conversion: Conversion, path: string): readonly string[] {
  return walkFiles(conversion, { path, isOfDatabase: false, mounted: [path], without: [] })
    .filter(({ isTracked, isPlaceholder }) => !isTracked && !isPlaceholder)
    .take(MAX_RECORDED_FILES)
    .map((file) => file.path)
    .toArray()
}
