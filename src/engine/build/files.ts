/** Finds the files that COPY, ADD and mounts read, by name or pattern, and computes a hash of their content. */
import { createHash, hash } from 'node:crypto'
import { closeSync, lstatSync, openSync, readlinkSync, type Stats } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { basename, dirname, join, relative } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { Allowance } from '../../shared/base/allowance.ts'
import { splitCleanPath } from '../../shared/base/clean-path.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { Glob } from '../../shared/base/glob.ts'
import { IgnoreRules } from '../../shared/api-types/dockerignore.ts'
import { resolveWithin } from '../../runtime/layers/index.ts'
import {
  ENTRIES_PER_BATCH,
  entriesBelow,
  keptAttributes,
  OPEN_DIRECTORY,
  OPEN_PATH,
  readAt,
  readIdentity,
  sealTree,
  toBytes,
  toText,
  type SealedTree,
} from '../../runtime/tree/index.ts'

/** One file or directory that an instruction names. */
export interface CopySource {
  /** The directory that contains the files. */
  readonly directory: string
  /**
   * Paths below the directory, parents first. If `isDirectory` is true, each character stands for one byte (latin1),
   * because a file name need not be valid UTF-8.
   */
  readonly names: readonly string[]
  readonly isDirectory: boolean
  /** Set for a repository. A new destination without a slash is a copy of the directory itself. */
  readonly isWhole?: true
  /** For a file, its name in the instruction. */
  readonly name: string
  /** SHA-256 of names, modes and content, in hexadecimal. */
  readonly hash: string
}

export interface SourceOptions {
  /** COPY or ADD, for error messages. */
  readonly instruction: string
  /** Patterns of files to leave out. */
  readonly excluded: readonly string[]
  /** Keep the parent directories of each source. */
  readonly parents: boolean
  /** Include owners in the hash. Needed if the copy keeps them. */
  readonly owners: boolean
  /** Whether the tree is an image's. Then pipes and extended attributes, such as capabilities, are copied too. */
  readonly isImage: boolean
  /**
   * Include the details that a mount shows and a copy leaves out: the directory's own attributes, pipes and devices.
   */
  readonly isMount?: boolean
  readonly signal: AbortSignal
}

/** Limits of the cache of sources: the number of contexts, and of names in each. A name takes about 60 bytes. */
const KEPT_CONTEXTS = 4
const KEPT_NAMES = 100_000

/** Memory limit for the file list of one instruction. It is enough for 1.4 million files with usual names. */
const MAX_LIST_BYTES = 512 << 20
/** Memory for a file, besides its name. */
const ENTRY_BYTES = 300

const kept = new Map<string, { readonly version: string; readonly sources: Map<string, CopySource>; names: number }>()

/** Lets a `Search` reuse its results for a context, until this is called with another version of it. */
export function keepSources(root: string, version: string): void {
  const before = kept.get(root)
  kept.delete(root)
  kept.set(root, before?.version === version ? before : { version, sources: new Map(), names: 0 })
  for (const oldest of [...kept.keys()].slice(0, -KEPT_CONTEXTS)) kept.delete(oldest)
}

/** Finds one file or directory by its name, which is not a pattern. @throws invalid-argument `no-such-source` */
export async function findSource(root: string, path: string, options: SourceOptions): Promise<CopySource> {
  using search = new Search(root, options)
  return await search.sourceAt(clean(path))
}

/** Returns the error for a path that does not exist, with Docker's message. */
export const missingSource = (instruction: string, path: string): Error =>
  invalidArgument(
    'no-such-source',
    `${instruction} failed: file not found in build context or excluded by .dockerignore: stat ${path}: file does not exist`,
  )

const clean = (path: string): string => splitCleanPath(path).join('/')
const isPattern = (path: string): boolean => /[*?[]/.test(path)

interface Entry {
  readonly name: string
  readonly stats: Stats
  /** Identifies a file that has several hard links. */
  readonly identity?: string
  /** A directory that is not copied itself, but is created if its content needs it. */
  readonly isOnlyParent?: true
}

/** Finds the files of one instruction. Its memory is limited: with links, a small tree can have any number of paths. */
export class Search implements Disposable {
  /** A directory in which a pattern was to be matched, but which does not exist. */
  missingDirectory: string | undefined
  readonly #root: string
  readonly #sealed: SealedTree
  readonly #options: SourceOptions
  readonly #rules: IgnoreRules
  readonly #memory: Allowance
  #steps = 0

  /** @param root a tree that nobody changes meanwhile */
  constructor(root: string, options: SourceOptions) {
    this.#root = root
    this.#options = options
    this.#rules = new IgnoreRules(options.excluded.join('\n'))
    this.#memory = new Allowance(MAX_LIST_BYTES, () =>
      invalidArgument('too-many-files', `${options.instruction} failed: too many files for one instruction`),
    )
    this.#sealed = sealTree(root, 'read')
  }

  [Symbol.dispose](): void {
    this.#sealed[Symbol.dispose]()
  }

  /** Returns the sources that a word of the instruction names. @throws invalid-argument `no-such-source` */
  async find(word: string): Promise<readonly CopySource[]> {
    if (this.#options.parents) return await this.#findWithParents(word)
    const sources: CopySource[] = []
    for (const path of await this.#matching(word)) {
      const source = await this.sourceAt(path)
      if (source.isDirectory || !isPattern(word) || !this.#rules.excludes(source.name)) sources.push(source)
    }
    return sources
  }

  /** With `--parents`, the source is the directory before `/./`, or the root. The rest selects paths in it. */
  async #findWithParents(word: string): Promise<readonly CopySource[]> {
    if (!isPattern(word) && resolveWithin(this.#root, clean(word)) === undefined)
      throw missingSource(this.#options.instruction, clean(word))
    const pivot = Math.max(0, word.indexOf('/./'))
    const sources: CopySource[] = []
    for (const directory of await this.#matching(word.slice(0, pivot)))
      sources.push(await this.sourceAt(directory, clean(word.slice(pivot))))
    return sources
  }

  /**
   * Returns the matching paths, sorted and without a leading slash. Links are followed only before the first wildcard.
   */
  async #matching(pattern: string): Promise<readonly string[]> {
    const parts = splitCleanPath(pattern)
    const firstWild = parts.findIndex(isPattern)
    if (firstWild === -1) return [parts.join('/')]
    const start = parts.slice(0, firstWild).join('/')
    if (resolveWithin(this.#root, start) === undefined) this.missingDirectory = start
    let found: readonly string[] = [start]
    for (let at = firstWild; at < parts.length && found.length > 0; at += 1)
      found = await this.#matchingIn(found, parts[at] ?? '', at < parts.length - 1)
    return found
  }

  async #matchingIn(
    directories: readonly string[],
    part: string,
    onlyDirectories: boolean,
  ): Promise<readonly string[]> {
    const glob = new Glob(part, { directories: true })
    const found: string[] = []
    for (const directory of directories) {
      for (const name of await this.#namesIn(directory, onlyDirectories)) {
        await this.#letOthersRun()
        if (!glob.matches(name)) continue
        const path = join(directory, name)
        this.#memory.spend(ENTRY_BYTES + path.length)
        found.push(path)
      }
    }
    return found
  }

  /**
   * @param selected a pattern for the paths to include from a directory; '' for all
   * @throws invalid-argument `no-such-source` unless the path is a file or a directory
   */
  async sourceAt(path: string, selected = ''): Promise<CopySource> {
    await this.#letOthersRun()
    const { excluded, owners, isMount } = this.#options
    const context = kept.get(this.#root)
    const key = hash('sha256', JSON.stringify([path, excluded, selected, owners, isMount]))
    const source = context?.sources.get(key) ?? (await this.#read(path, selected))
    if (context?.sources.has(key) === false && context.names + source.names.length < KEPT_NAMES) {
      context.sources.set(key, source)
      context.names += source.names.length + 1
    }
    return source
  }

  async #read(path: string, selected: string): Promise<CopySource> {
    const options = this.#options
    const real = resolveWithin(this.#root, path)
    if (real === undefined) throw missingSource(options.instruction, path)
    const sealed = this.#toSealed(real)
    const stats = lstatSync(sealed)
    const isDirectory = stats.isDirectory()
    if (!isDirectory && !stats.isFile())
      throw invalidArgument(
        'no-such-source',
        `${options.instruction} failed: ${path} is neither a file nor a directory`,
      )
    this.#memory.spend(ENTRY_BYTES + real.length)
    const own = options.isMount === true ? [{ name: '.', stats }] : []
    if (isDirectory) {
      const entries = [...own, ...(await this.#entriesIn(sealed, selected))]
      return { ...(await directorySource(sealed, entries, options)), directory: real }
    }
    const name = basename(path)
    const described = await describe(Buffer.from(sealed), { name, stats }, options)
    return { directory: dirname(real), names: [basename(real)], isDirectory, name, hash: hash('sha256', described) }
  }

  async #entriesIn(directory: string, selected: string): Promise<readonly Entry[]> {
    const others = new IgnoreRules(selected === '' ? '' : `**\n!${selected}`)
    const enters = (_: Stats, name: string): boolean =>
      [others, this.#rules].every((rules) => !rules.excludes(toText(name)) || rules.mayKeepBelow(toText(name)))
    const entries: Entry[] = []
    /** The directories around the current entry that are left out so far. */
    const around: Entry[] = []
    using opened = new DisposableStack()
    const root = opened.adopt(openSync(directory, OPEN_DIRECTORY), closeSync)
    for await (const { path: name, stats, fd } of entriesBelow(root, '', enters)) {
      this.#options.signal.throwIfAborted()
      if (!this.#isCopied(stats)) continue
      around.length = around.findLastIndex((parent) => name.startsWith(`${parent.name}/`)) + 1
      if (others.excludes(toText(name)) || this.#rules.excludes(toText(name))) {
        if (stats.isDirectory()) around.push({ name, stats, isOnlyParent: true })
        continue
      }
      this.#memory.spend((around.length + 1) * (ENTRY_BYTES + name.length))
      entries.push(...around.splice(0))
      entries.push({ name, stats, ...(stats.isFile() && stats.nlink > 1 ? { identity: readIdentity(fd) } : {}) })
    }
    return entries.sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  async #namesIn(path: string, onlyDirectories: boolean): Promise<readonly string[]> {
    const real = resolveWithin(this.#root, path)
    if (real === undefined) return []
    const directory = this.#toSealed(real)
    if (!lstatSync(directory).isDirectory()) return []
    const entries = await readdir(directory, { withFileTypes: true })
    return entries.flatMap((entry) => (onlyDirectories && !entry.isDirectory() ? [] : [entry.name])).sort()
  }

  /** Returns the path by which a result of `resolveWithin` is read. */
  #toSealed(real: string): string {
    return `${this.#sealed.path}/${relative(this.#root, real)}`
  }

  #isCopied(stats: Stats): boolean {
    const { isMount = false, isImage } = this.#options
    return stats.isFile() || stats.isDirectory() || stats.isSymbolicLink() || isMount || (isImage && stats.isFIFO())
  }

  async #letOthersRun(): Promise<void> {
    this.#steps += 1
    if (this.#steps % ENTRIES_PER_BATCH === 0) await setImmediate()
    this.#options.signal.throwIfAborted()
  }
}

async function directorySource(
  directory: string,
  entries: readonly Entry[],
  options: SourceOptions,
): Promise<CopySource> {
  const prefix = toBytes(directory)
  const all = createHash('sha256')
  for (let at = 0; at < entries.length; at += ENTRIES_PER_BATCH) {
    await setImmediate()
    options.signal.throwIfAborted()
    const batch = entries.slice(at, at + ENTRIES_PER_BATCH)
    const described = batch.map((entry) => describe(Buffer.from(`${prefix}/${entry.name}`, 'latin1'), entry, options))
    all.update((await Promise.all(described)).join(''))
  }
  for (const link of hardLinks(entries)) all.update(JSON.stringify(link))
  const names = entries.filter(({ isOnlyParent }) => isOnlyParent !== true).map(({ name }) => name)
  return { directory, names, isDirectory: true, name: '', hash: all.digest('hex') }
}

/** Yields each further name of a file, together with its first name. A copy keeps these links. */
function* hardLinks(entries: readonly Entry[]): Generator<readonly [string, string]> {
  const firstNames = new Map<string, string>()
  for (const { name, identity } of entries) {
    if (identity === undefined) continue
    const first = firstNames.get(identity)
    if (first === undefined) firstNames.set(identity, name)
    else yield [name, first]
  }
}

/** Returns a string that identifies an entry's content. Times are left out, because each new checkout changes them. */
async function describe(path: Buffer, { name, stats, isOnlyParent }: Entry, options: SourceOptions): Promise<string> {
  const isLink = stats.isSymbolicLink()
  return JSON.stringify([
    name,
    isOnlyParent,
    stats.mode,
    options.owners ? [stats.uid, stats.gid] : [],
    isLink ? readlinkSync(path, 'latin1') : '',
    stats.isFile() ? await computeChecksum(path, stats, options.signal) : stats.rdev,
    ...(options.isImage && !isLink ? attributesAt(path) : []),
  ])
}

function attributesAt(path: Buffer): ReturnType<typeof keptAttributes> {
  const fd = openSync(path, OPEN_PATH)
  try {
    return keptAttributes(fd)
  } finally {
    closeSync(fd)
  }
}

/** Returns Docker's name for the copied files: `file:…`, `dir:…` or `multi:…`. */
export function digestOfSources(sources: readonly CopySource[]): string {
  const [first, ...others] = sources
  if (first !== undefined && others.length === 0) return `${first.isDirectory ? 'dir' : 'file'}:${first.hash}`
  return `multi:${createHash('sha256')
    .update(sources.map((source) => digestOfSources([source])).join(','))
    .digest('hex')}`
}

/** Each entry takes about 200 bytes. Beyond this limit, the oldest entry is removed. */
const MAX_CHECKSUMS = 100_000
/** Larger files are read in parts. */
const PART_BYTES = 256 << 10

const checksums = new Map<string, { readonly stamp: string; readonly checksum: string }>()

/**
 * Returns the SHA-256 of a regular file, in hexadecimal, and caches it. `stats` must have been read before the call.
 *
 * As in git, a file is unchanged while its inode, size and times are the same. No program can set the time of the
 * inode's last change (ctime). A second change within one tick of the kernel's clock (4 ms) would keep the ctime and go
 * unnoticed. That cannot happen here: a checksum is computed after the transfer that wrote the file, and only a later
 * build writes to the directory again.
 */
async function computeChecksum(path: Buffer, stats: Stats, signal: AbortSignal): Promise<string> {
  const key = `${stats.dev}:${stats.ino}`
  const stamp = `${stats.size}:${stats.mtimeMs}:${stats.ctimeMs}`
  const known = checksums.get(key)
  if (known?.stamp === stamp) return known.checksum
  const checksum = await readChecksum(path, stats.size, signal)
  checksums.delete(key)
  checksums.set(key, { stamp, checksum })
  if (checksums.size > MAX_CHECKSUMS) checksums.delete(checksums.keys().next().value ?? '')
  return checksum
}

async function readChecksum(path: Buffer, size: number, signal: AbortSignal): Promise<string> {
  const hash = createHash('sha256')
  const buffer = Buffer.allocUnsafe(Math.min(size, PART_BYTES))
  const fd = openSync(path, 'r')
  try {
    for (let position = 0, length = 1; position < size && length > 0; position += length) {
      // A sparse file can be terabytes long.
      signal.throwIfAborted()
      length = await readAt(fd, buffer, position)
      hash.update(buffer.subarray(0, length))
    }
  } finally {
    closeSync(fd)
  }
  return hash.digest('hex')
}
