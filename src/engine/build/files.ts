/** Finds the files that COPY, ADD and mounts read, by name or pattern, and computes a hash of their content. */
import { createHash, hash } from 'node:crypto'
import { closeSync, lstatSync, openSync, readlinkSync, type Stats } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { basename, dirname, join, relative } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { Allowance } from '../../shared/base/allowance.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { Glob } from '../../shared/base/glob.ts'
import { IgnoreRules } from '../../shared/api-types/dockerignore.ts'
import { resolveWithin } from '../../runtime/layers/index.ts'
import {
  ENTRIES_AT_ONCE,
  keptAttributes,
  OPEN_PATH,
  readAt,
  readIdentity,
  toBytes,
  walk,
} from '../../runtime/tree/index.ts'

/** One file or folder that an instruction names. */
export interface CopySource {
  /** The folder that contains the files. */
  readonly folder: string
  /**
   * Paths below the folder, parents first. If `isFolder` is true, each character stands for one byte (latin1), because
   * a file name need not be valid UTF-8.
   */
  readonly names: readonly string[]
  readonly isFolder: boolean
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
  /** Keep the parent folders of each source. */
  readonly parents: boolean
  /** Include owners in the hash. Needed if the copy keeps them. */
  readonly owners: boolean
  /** Include extended attributes, such as capabilities, in the hash. Only files of images have them. */
  readonly attributes: boolean
  /** Include what a mount shows and a copy leaves out: the folder's own attributes, pipes and devices. */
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

/** Lets `findSources` reuse its results for a context, until this is called with another version of it. */
export function keepSources(root: string, version: string): void {
  const before = kept.get(root)
  kept.delete(root)
  kept.set(root, before?.version === version ? before : { version, sources: new Map(), names: 0 })
  for (const oldest of [...kept.keys()].slice(0, -KEPT_CONTEXTS)) kept.delete(oldest)
}

/**
 * Finds all files that match the patterns.
 * @param root a tree that nobody changes during the call.
 * @throws invalid-argument `no-such-source`, with Docker's message
 */
export async function findSources(
  root: string,
  patterns: readonly string[],
  options: SourceOptions,
): Promise<readonly CopySource[]> {
  const search = new Search(root, options)
  const sources: CopySource[] = []
  for (const pattern of patterns)
    for (const path of await search.matching(pattern)) sources.push(await search.sourceAt(path))
  if (sources.length === 0)
    throw invalidArgument('no-such-source', `${options.instruction} failed: no source files were specified`)
  return sources
}

/** Finds one file or folder by its name, which is not a pattern. Otherwise like `findSources`. */
export function findSource(root: string, path: string, options: SourceOptions): Promise<CopySource> {
  return new Search(root, options).sourceAt(splitPath(path, options.instruction).join('/'))
}

interface Entry {
  readonly name: string
  readonly stats: Stats
  /** Identifies a file that has several hard links. */
  readonly identity?: string
}

/** Finds the files of one instruction. Its memory is limited: with links, a small tree can have any number of paths. */
class Search {
  readonly #root: string
  readonly #options: SourceOptions
  readonly #rules: IgnoreRules
  readonly #memory: Allowance
  #steps = 0

  constructor(root: string, options: SourceOptions) {
    this.#root = root
    this.#options = options
    this.#rules = new IgnoreRules(options.excluded.join('\n'))
    this.#memory = new Allowance(MAX_LIST_BYTES, () =>
      invalidArgument('too-many-files', `${options.instruction} failed: too many files for one instruction`),
    )
  }

  /** Returns the matching paths, sorted and without a leading slash. */
  async matching(pattern: string): Promise<readonly string[]> {
    const parts = splitPath(pattern, this.#options.instruction)
    if (!/[*?[]/.test(pattern)) return [parts.join('/')]
    let found: readonly string[] = ['']
    for (const part of parts) if (found.length > 0) found = await this.#matchingIn(found, part)
    return found
  }

  async #matchingIn(folders: readonly string[], part: string): Promise<readonly string[]> {
    const glob = /[*?[\\]/.test(part) ? new Glob(part) : undefined
    const found: string[] = []
    for (const folder of folders) {
      for (const name of glob === undefined ? [part] : await namesIn(this.#root, folder)) {
        await this.#letOthersRun()
        const path = join(folder, name)
        if (!(glob?.matches(name) ?? resolveWithin(this.#root, path) !== undefined)) continue
        this.#memory.spend(ENTRY_BYTES + path.length)
        found.push(path)
      }
    }
    return found
  }

  async sourceAt(path: string): Promise<CopySource> {
    await this.#letOthersRun()
    const { excluded, parents, owners, isMount } = this.#options
    const context = kept.get(this.#root)
    const key = hash('sha256', JSON.stringify([path, excluded, parents, owners, isMount]))
    const source = context?.sources.get(key) ?? (await this.#read(path))
    if (context?.sources.has(key) === false && context.names + source.names.length < KEPT_NAMES) {
      context.sources.set(key, source)
      context.names += source.names.length + 1
    }
    return source
  }

  async #read(path: string): Promise<CopySource> {
    const options = this.#options
    const real = resolveWithin(this.#root, path)
    if (real === undefined)
      throw invalidArgument(
        'no-such-source',
        `${options.instruction} failed: file not found in build context or excluded by .dockerignore: stat ${path}: file does not exist`,
      )
    const stats = lstatSync(real)
    const isFolder = stats.isDirectory()
    if (!isFolder && !stats.isFile())
      throw invalidArgument('no-such-source', `${options.instruction} failed: ${path} is neither a file nor a folder`)
    this.#memory.spend(ENTRY_BYTES + real.length)
    if (options.parents) return await this.#withParents(relative(this.#root, real), isFolder)
    const own = options.isMount === true ? [{ name: '.', stats }] : []
    if (isFolder) return await folderSource(real, [...own, ...(await this.#entriesIn(real, ''))], options)
    const name = basename(path)
    const described = await describe(Buffer.from(real), { name, stats }, options)
    return { folder: dirname(real), names: [basename(real)], isFolder, name, hash: hash('sha256', described) }
  }

  async #withParents(path: string, isFolder: boolean): Promise<CopySource> {
    const above: Entry[] = []
    for (let name = path; name !== '.'; name = dirname(name)) {
      await this.#letOthersRun()
      this.#memory.spend(ENTRY_BYTES + name.length)
      above.unshift({ name: toBytes(name), stats: lstatSync(join(this.#root, name)) })
    }
    const below = isFolder ? await this.#entriesIn(this.#root, path) : []
    // Files also count as a folder here, because their parent folders are copied with them.
    return await folderSource(this.#root, [...above, ...below], this.#options)
  }

  async #entriesIn(root: string, path: string): Promise<readonly Entry[]> {
    const entries: Entry[] = []
    await walk(join(root, path), (found, stats, entry) => {
      this.#options.signal.throwIfAborted()
      const isCopied = stats.isFile() || stats.isDirectory() || stats.isSymbolicLink()
      if (!(isCopied || this.#options.isMount === true) || this.#rules.excludes(found.slice(1))) return
      const name = path === '' ? entry.path.slice(1) : toBytes(path) + entry.path
      this.#memory.spend(ENTRY_BYTES + name.length)
      entries.push({ name, stats, ...(stats.isFile() && stats.nlink > 1 ? { identity: readIdentity(entry.fd) } : {}) })
    })
    return entries.sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  async #letOthersRun(): Promise<void> {
    this.#steps += 1
    if (this.#steps % ENTRIES_AT_ONCE === 0) await setImmediate()
    this.#options.signal.throwIfAborted()
  }
}

function splitPath(pattern: string, instruction: string): readonly string[] {
  const parts: string[] = []
  for (const part of pattern.split('/')) {
    if (part === '' || part === '.') continue
    if (part !== '..') parts.push(part)
    else if (parts.pop() === undefined && !pattern.startsWith('/'))
      throw invalidArgument(
        'no-such-source',
        `${instruction} failed: forbidden path outside the build context: ${pattern} ()`,
      )
  }
  return parts
}

async function namesIn(root: string, path: string): Promise<readonly string[]> {
  const folder = resolveWithin(root, path)
  return folder !== undefined && lstatSync(folder).isDirectory() ? (await readdir(folder)).sort() : []
}

async function folderSource(folder: string, entries: readonly Entry[], options: SourceOptions): Promise<CopySource> {
  const prefix = toBytes(folder)
  const all = createHash('sha256')
  for (let at = 0; at < entries.length; at += ENTRIES_AT_ONCE) {
    await setImmediate()
    options.signal.throwIfAborted()
    const batch = entries.slice(at, at + ENTRIES_AT_ONCE)
    const described = batch.map((entry) => describe(Buffer.from(`${prefix}/${entry.name}`, 'latin1'), entry, options))
    all.update((await Promise.all(described)).join(''))
  }
  for (const link of hardLinks(entries)) all.update(JSON.stringify(link))
  return { folder, names: entries.map(({ name }) => name), isFolder: true, name: '', hash: all.digest('hex') }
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

/** Returns what identifies an entry's content. Times are left out, because each new checkout changes them. */
async function describe(path: Buffer, { name, stats }: Entry, options: SourceOptions): Promise<string> {
  const isLink = stats.isSymbolicLink()
  return JSON.stringify([
    name,
    stats.mode,
    options.owners ? [stats.uid, stats.gid] : [],
    isLink ? readlinkSync(path, 'latin1') : '',
    stats.isFile() ? await computeChecksum(path, stats, options.signal) : stats.rdev,
    ...(options.attributes && !isLink ? attributesAt(path) : []),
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
  if (first !== undefined && others.length === 0) return `${first.isFolder ? 'dir' : 'file'}:${first.hash}`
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
 * build writes to the folder again.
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
