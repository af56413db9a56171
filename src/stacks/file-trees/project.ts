/** Decides which files of a project belong to a build's context, or to a path that tasks mount. */
import { basename, join, posix, relative, sep } from 'node:path'
import { IgnoreRules } from '../../shared/api-types/dockerignore.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { LocalTrees, ScanOptions, Visitor } from './local.ts'
import { Selection } from './selection.ts'

/** Every node that runs the service gets a copy of each version. Larger directories are usually data. */
const MAX_SHIPPED_BYTES = 256 << 20

/** Files of the project that a service needs. */
export interface ProjectPath {
  readonly path: string
  /** A build's context, or a path that tasks mount. The tree of a `file` has only that file, under its own name. */
  readonly kind: 'context' | 'directory' | 'file'
  /** The text of the context's `.dockerignore`. */
  readonly ignore: string
  /** The files of build secrets. They are left out, because the build node keeps the context on its disk. */
  readonly without?: readonly string[]
  /** The paths and patterns that a build reads. Absent for all files. */
  readonly paths?: readonly string[]
}

const SHIPPED: ScanOptions = {
  // The history of a repository would change the service with each commit, and a web server would publish it.
  excludes: (path) => posix.basename(path) === '.git',
  mayKeepBelow: () => false,
  // On the user's machine, their owner can read them. In the container they belong to root.
  readable: true,
  maxBytes: MAX_SHIPPED_BYTES,
  advice: 'mount a smaller part, copy the files into the image, or use a named volume',
}

/** Returns the path on this machine without links, or undefined if nothing is there. */
type ToRealPath = (path: string) => string | undefined

/**
 * Reads the files, and returns the digest of their tree.
 *
 * @throws invalid-argument `no-such-path`, `tree-too-large`, `unreadable-file`
 */
export async function addProjectPath(
  local: LocalTrees,
  projectPath: ProjectPath,
  toReal: ToRealPath,
  visit?: Visitor,
): Promise<string> {
  const { path, kind } = projectPath
  const real = toReal(path)
  if (real === undefined) throw invalidArgument('no-such-path', `${path} does not exist`)
  const options = { ...(kind === 'context' ? toContextOptions(real, projectPath, toReal) : SHIPPED), visit }
  return await (kind === 'file' ? local.addFile(real, basename(path), options) : local.addDirectory(real, options))
}

function toContextOptions(
  directory: string,
  { ignore, paths, without = [] }: ProjectPath,
  toReal: ToRealPath,
): ScanOptions {
  const rules = new IgnoreRules(ignore)
  const secrets = without
    .flatMap((path) => toReal(path) ?? [])
    .map((path) => relative(directory, path).replaceAll(sep, '/'))
  const selection =
    paths && new Selection(directory, paths, (path) => rules.excludes(path) && !rules.mayKeepBelow(path))
  const isRead = (path: string): boolean => selection?.has(path) ?? true
  return {
    excludes: (path) => !isRead(path) || secrets.includes(path) || rules.excludes(path),
    mayKeepBelow: (path) => isRead(path) && rules.mayKeepBelow(path),
    advice: `list what the build does not need in ${join(directory, '.dockerignore')}`,
  }
}
