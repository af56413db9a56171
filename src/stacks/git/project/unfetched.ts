/**
 * Refuses a commit whose stack uses files that a checkout lacks: submodules, and the files of Git LFS. A submodule
 * could name any repository that the credentials can read. Without these files, a site would be broken.
 */
import { readlinkSync } from 'node:fs'
import { join, relative } from 'node:path'
import { ignorePatterns } from '../../../shared/api-types/dockerignore.ts'
import { resolvePath } from '../../../shared/base/clean-path.ts'
import { invalidArgument, unlessErrno } from '../../../shared/base/errors.ts'
import { basename, dirname, type ComposeDirectory } from '../../../shared/compose/files.ts'
import type { Upload } from '../../../shared/compose/release.ts'
import { isLfsPointer, type Visitor } from '../../file-trees/local.ts'
import { TOP, toRealPath } from './directory.ts'

/** As in Linux. */
const MAX_LINKS = 40
const WORKAROUND = 'deploy from a complete checkout with "essaim stack deploy", for example in CI'
const BUILD_WORKAROUND = `fetch it in the Dockerfile, list it in .dockerignore, or ${WORKAROUND}`

/** All its checks throw invalid-argument `bad-commit`. */
export class UnfetchedFiles {
  readonly #root: string
  /** The paths of their empty directories on this machine. */
  readonly #submodules: ReadonlySet<string>

  constructor(root: string, submodules: readonly string[]) {
    this.#root = root
    this.#submodules = new Set(submodules.map((path) => join(root, path)))
  }

  /**
   * Returns the directory with checks. A path in a submodule would otherwise count as missing, and might become a
   * volume.
   */
  guard(directory: ComposeDirectory): ComposeDirectory {
    return {
      ...directory,
      read: (path) => {
        this.#checkPath(path)
        const content = directory.read(path)
        if (content && isLfsPointer(content)) throw refusePointer(relative(TOP, path), `or ${WORKAROUND}`)
        return content
      },
      inspect: (path) => {
        this.#checkPath(path)
        return directory.inspect?.(path)
      },
    }
  }

  /**
   * Returns the check for the files of an upload.
   *
   * @throws invalid-argument `bad-commit` for a path in a submodule
   */
  createVisitor({ path: top, kind, ignore, paths }: Upload): Visitor {
    const advice = kind === 'context' ? BUILD_WORKAROUND : `or ${WORKAROUND}`
    // With `*` and `!lib/src`, the submodule `lib` is not in the tree, but a part of it should be.
    const exceptions = paths === undefined ? ignorePatterns(ignore).filter((pattern) => pattern.startsWith('!')) : []
    for (const pattern of exceptions) this.#checkPath(`${top}/${pattern.slice(1)}`)
    return (path, found) => {
      if (found === 'lfs-pointer') throw refusePointer(relative(this.#root, path), advice)
      if (this.#submodules.has(path)) throw refuseSubmodule(relative(this.#root, path), advice)
    }
  }

  #checkPath(path: string, links = 0): void {
    if (this.#submodules.size === 0 || !path.startsWith(`${TOP}/`) || links > MAX_LINKS) return
    const real = toRealPath(this.#root, path)
    if (real !== undefined && this.#submodules.has(real))
      throw refuseSubmodule(relative(this.#root, real), `or ${WORKAROUND}`)
    if (real !== undefined) return
    const target = this.#readLink(path)
    if (target === undefined) this.#checkPath(dirname(path), links)
    else this.#checkPath(target, links + 1)
  }

  /** Returns where a link leads, even if nothing is there. Returns undefined for anything else. */
  #readLink(path: string): string | undefined {
    const directory = toRealPath(this.#root, dirname(path))
    if (directory === undefined) return undefined
    const target = unlessErrno(['ENOENT', 'ENOTDIR', 'EINVAL'], () => readlinkSync(join(directory, basename(path))))
    return target && TOP + resolvePath(`/${relative(this.#root, directory)}`, target)
  }
}

const refuseSubmodule = (path: string, advice: string): Error =>
  invalidArgument(
    'bad-commit',
    `${path} is a submodule, and those are not fetched; copy its files into the repository, ${advice}`,
  )

const refusePointer = (path: string, advice: string): Error =>
  invalidArgument('bad-commit', `${path} is in Git LFS, which is not fetched; commit the file itself, ${advice}`)
