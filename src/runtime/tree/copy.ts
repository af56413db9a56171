/**
 * Copies trees between open directories, entry by entry.
 *
 * A container may change both trees at any time. Therefore no path with more than one name is resolved and no link is
 * followed. Existing files are replaced instead of written to. Attributes of new files are set through their
 * descriptors.
 */
import {
  closeSync,
  constants,
  fstatSync,
  lstatSync,
  mkdirSync,
  openSync,
  symlinkSync,
  unlinkSync,
  type Stats,
} from 'node:fs'
import { conflict, invalidArgument, systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import { copyAttributes, readIdentity, type AttributeOptions } from './attributes.ts'
import { copyContent, openContent } from './content.ts'
import { readEntries, toBytes, toText, within } from './names.ts'
import { removeEntry } from './remove.ts'
import { linkFile, makeNodeIn, openInRoot, OPEN_DIRECTORY, OPEN_PATH, readLink, type NodeMaker } from './syscalls.ts'

export type { Owner } from './attributes.ts'

export interface CopyOptions extends AttributeOptions {
  /**
   * Copies only these paths below the source, without the content of directories. Missing parent directories are
   * created. By default everything is copied. The paths are byte strings.
   */
  readonly only?: readonly string[]
  /** By default, this process creates pipes and devices itself. */
  readonly makeNode?: NodeMaker
  /** Fails instead of replacing a directory with a non-directory, or a non-directory with a directory. */
  readonly noOverwriteDirNonDir?: boolean
  readonly signal?: AbortSignal
}

const { O_WRONLY, O_CREAT, O_EXCL, O_NOFOLLOW, S_IFMT } = constants
/** Maximum depth of directories. A path has at most 4,096 bytes, and each level keeps two descriptors open. */
const MAX_DEPTH = 2_048

/**
 * Copies the content of one open directory into another: files, directories, links, pipes and devices. Keeps owners,
 * permissions, times, capabilities, ACLs, `user.*` attributes, hard links and holes. Skips sockets. Replaces existing
 * files and merges directories.
 *
 * @throws invalid-argument `overwrite-refused`, `tree-too-deep`; conflict `replaced-meanwhile`; the system's error
 */
export async function copyTree(from: number, to: number, options: CopyOptions = {}): Promise<void> {
  await new TreeCopy(to, options).copyEntries(from, to, '', 0)
}

/** Copies one entry of a directory and names it `as`. Otherwise like `copyTree`. */
export async function copyEntry(
  from: number,
  name: string,
  to: number,
  as: string,
  options: Omit<CopyOptions, 'only'> = {},
): Promise<void> {
  await new TreeCopy(to, options).copyEntry(from, toBytes(name), to, toBytes(as), '', 0)
}

/** The first copy of a file that has several hard links. */
interface FirstCopy {
  readonly path: string
  readonly identity: string
  /** Number of hard links of the source that were not copied yet. */
  remaining: number
}

class TreeCopy {
  readonly #root: number
  readonly #options: CopyOptions
  readonly #selection: Selection | undefined
  /** First copies, by the identity of the source. */
  readonly #firstCopies = new Map<string, FirstCopy>()

  constructor(root: number, options: CopyOptions) {
    this.#root = root
    this.#options = options
    this.#selection = options.only && toSelection(options.only)
  }

  async copyEntries(from: number, to: number, below: string, depth: number): Promise<void> {
    if (depth > MAX_DEPTH)
      throw invalidArgument(
        'tree-too-deep',
        `cannot copy directories that are nested more than ${MAX_DEPTH} levels deep`,
      )
    for await (const name of readEntries(from)) await this.copyEntry(from, name, to, name, below, depth)
  }

  async copyEntry(from: number, name: string, to: number, as: string, below: string, depth: number): Promise<void> {
    this.#options.signal?.throwIfAborted()
    const path = below + as
    const isChosen = this.#selection?.chosen.has(path) ?? true
    if (!isChosen && this.#selection?.leading.has(path) !== true) return
    const source = openSync(within(from, name), OPEN_PATH | O_NOFOLLOW)
    try {
      const facts = fstatSync(source)
      if (facts.isDirectory()) await this.#copyDirectory(source, facts, to, as, path, { isChosen, depth })
      else if (isChosen && !facts.isSocket()) await this.#copyOther(source, facts, to, as, path)
    } finally {
      closeSync(source)
    }
  }

  async #copyDirectory(
    source: number,
    facts: Stats,
    to: number,
    name: string,
    path: string,
    { isChosen, depth }: { readonly isChosen: boolean; readonly depth: number },
  ): Promise<void> {
    const target = within(to, name)
    if (lstatSync(target, { throwIfNoEntry: false })?.isDirectory() === false) {
      if (this.#options.noOverwriteDirNonDir)
        throw invalidArgument('overwrite-refused', `cannot overwrite non-directory "${toText(name)}" with directory`)
      unlinkSync(target)
    }
    const isNew = makeDirectory(target)
    const directory = openSync(target, OPEN_DIRECTORY | O_NOFOLLOW)
    try {
      await this.copyEntries(source, directory, `${path}/`, depth + 1)
      if (isChosen || isNew) copyAttributes(source, directory, facts, this.#options)
    } finally {
      closeSync(directory)
    }
  }

  async #copyOther(source: number, facts: Stats, to: number, name: string, path: string): Promise<void> {
    const target = within(to, name)
    const present = lstatSync(target, { throwIfNoEntry: false })
    if (present?.isDirectory() && this.#options.noOverwriteDirNonDir)
      throw invalidArgument('overwrite-refused', `cannot overwrite directory "${toText(name)}" with non-directory`)
    if (present) await removeEntry(to, name)
    if (facts.isFile()) {
      await this.#copyFile(source, facts, target, path)
      return
    }
    const makeNode = this.#options.makeNode ?? makeNodeIn
    if (facts.isSymbolicLink()) symlinkSync(readLink(source), target)
    else await makeNode(to, name, facts.mode & S_IFMT, facts.rdev)
    const copy = openSync(target, OPEN_PATH | O_NOFOLLOW)
    try {
      const made = fstatSync(copy)
      if ((made.mode & S_IFMT) !== (facts.mode & S_IFMT) || made.rdev !== facts.rdev)
        throw conflict('replaced-meanwhile', `cannot copy "${toText(name)}": another process replaced it`)
      copyAttributes(source, copy, facts, this.#options)
    } finally {
      closeSync(copy)
    }
  }

  async #copyFile(source: number, facts: Stats, target: Buffer, path: string): Promise<void> {
    const identity = facts.nlink > 1 ? readIdentity(source) : undefined
    if (identity !== undefined && this.#linkToFirstCopy(identity, target)) return
    const from = openContent(source)
    try {
      const to = openSync(target, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW, 0o600)
      try {
        await copyContent(from, to, facts.size, this.#options.signal)
        copyAttributes(from, to, facts, this.#options)
        if (identity !== undefined)
          this.#firstCopies.set(identity, { path, identity: readIdentity(to), remaining: facts.nlink - 1 })
      } finally {
        closeSync(to)
      }
    } finally {
      closeSync(from)
    }
  }

  /** Links to the first copy. Returns false when there is none or it was replaced; the file is then copied. */
  #linkToFirstCopy(identity: string, target: Buffer): boolean {
    const first = this.#firstCopies.get(identity)
    if (first === undefined) return false
    first.remaining -= 1
    if (first.remaining === 0) this.#firstCopies.delete(identity)
    const fd = unlessErrno(['ENOENT', 'ENOTDIR', 'ELOOP', 'ENAMETOOLONG', 'EXDEV', 'EACCES'], () =>
      openInRoot(this.#root, Buffer.from(first.path, 'latin1'), OPEN_PATH | O_NOFOLLOW),
    )
    if (fd === undefined) return false
    try {
      if (readIdentity(fd) !== first.identity) return false
      linkFile(fd, target)
      return true
    } finally {
      closeSync(fd)
    }
  }
}

/** Paths of the selection, as byte strings. */
interface Selection {
  readonly chosen: ReadonlySet<string>
  /** Parent directories of the chosen paths. */
  readonly leading: ReadonlySet<string>
}

function toSelection(paths: readonly string[]): Selection {
  const chosen = new Set(paths)
  const leading = new Set<string>()
  for (const path of chosen)
    for (let cut = path.lastIndexOf('/'); cut > 0; cut = path.lastIndexOf('/', cut - 1)) {
      const parent = path.slice(0, cut)
      if (leading.has(parent)) break
      leading.add(parent)
    }
  return { chosen, leading }
}

/** Creates a directory. Returns false when the path exists already. */
function makeDirectory(path: Buffer): boolean {
  try {
    mkdirSync(path, 0o755)
    return true
  } catch (error) {
    if (systemErrorCode(error) === 'EEXIST') return false
    throw error
  }
}
