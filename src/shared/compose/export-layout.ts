/**
 * Decides where the directories of a project lie in its export. A volume that stands for `./x` becomes `./x` again, so
 * that the project's own Compose file finds the data. A deployer may have chosen the names.
 */

/** The export's own files are in these directories. */
const OWN_DIRECTORIES = ['volumes', 'images', 'files', 'secrets', 'configs']
/** They move below this one, if the project needs one of their names. */
const FALLBACK_DIRECTORY = 'essaim-export'
/** Git runs the programs that a `.git` names. */
const RESERVED_NAMES = ['.', '..', '.git', '.env', 'compose.yaml', 'load.sh', FALLBACK_DIRECTORY]
/** Neither an option, nor a separator of Docker's `--mount`. */
const PLAIN_NAME = /^[\p{L}\d_.][\p{L}\d_.+@ -]{0,199}$/u

/** The file system of a Mac takes two paths with the same key for one. */
const toKey = (path: string): string => path.normalize('NFKC').toUpperCase().toLowerCase()

export const topDirectoryOf = (path: string): string => path.replace(/\/.*/, '')

/**
 * Returns the relative paths by volume id. A directory stays a volume if it lies outside the project, has an unsafe
 * name, or overlaps another one: a link in the outer directory could redirect the mount of the inner one.
 *
 * @param directories by volume id, as the project names them, such as `./data`
 */
export function placeDirectories(directories: ReadonlyMap<string, string>): ReadonlyMap<string, string> {
  const isSafe = (name: string): boolean => PLAIN_NAME.test(name) && !RESERVED_NAMES.includes(toKey(name))
  const candidates = [...directories]
    .filter(([, directory]) => directory.startsWith('./'))
    .map(([id, directory]) => ({ id, path: directory.slice('./'.length), key: `${toKey(directory)}/` }))
    .filter(({ path }) => path.split('/').every(isSafe))
  const separate = candidates.filter(({ id, key }) =>
    candidates.every((other) => other.id === id || !(other.key.startsWith(key) || key.startsWith(other.key))),
  )
  return new Map(separate.map(({ id, path }) => [id, path]))
}

/** Returns the start of the paths of the export's own files: '', or a directory with a slash. */
export function chooseOwnPrefix(placed: Iterable<string>): string {
  const isTaken = [...placed].some((path) => OWN_DIRECTORIES.includes(toKey(topDirectoryOf(path))))
  return isTaken ? `${FALLBACK_DIRECTORY}/` : ''
}
