/** Finds the files that COPY, ADD and mounts read, by name or pattern, and computes a hash of their content. */
import { createHash, hash } from 'node:crypto'
import { lstatSync, readdirSync, readlinkSync, type Stats } from 'node:fs'
import { basename, dirname, join, relative } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { invalidArgument } from '../base/errors.ts'
import { Glob } from '../base/glob.ts'
import { IgnoreRules } from '../engine-api/dockerignore.ts'
import { resolveWithin } from '../runtime/snapshot/index.ts'
import { ENTRIES_AT_ONCE, toBytes, walk } from '../runtime/tree/index.ts'
import { checksumOf } from './checksums.ts'

/** One file or folder that an instruction names. */
export interface CopySource {
  /** The folder that contains the files. */
  readonly folder: string
  /** Paths below the folder, parents first. For a folder they are byte strings, because not all are UTF-8. */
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
  readonly signal: AbortSignal
}

/** Limits for the sources that stay in memory: the last contexts, and the names in each (some 60 bytes a name). */
const KEPT_CONTEXTS = 4
const KEPT_NAMES = 100_000

const kept = new Map<string, { readonly version: string; readonly sources: Map<string, CopySource>; names: number }>()

/** Lets `findSources` reuse its results for a context, until this is called with another version of it. */
export function keepSources(root: string, version: string): void {
  const before = kept.get(root)
  kept.delete(root)
  kept.set(root, before?.version === version ? before : { version, sources: new Map(), names: 0 })
  for (const oldest of [...kept.keys()].slice(0, -KEPT_CONTEXTS)) kept.delete(oldest)
}

/**
 * Finds all files that match the patterns. @param root a tree that nobody changes during the call. @throws
 * invalid-argument `no-such-source`, with Docker's message
 */
export async function findSources(
  root: string,
  patterns: readonly string[],
  options: SourceOptions,
): Promise<readonly CopySource[]> {
  const sources: CopySource[] = []
  for (const pattern of patterns)
    for (const path of matching(root, pattern, options.instruction))
      sources.push(await keptSourceAt(root, path, options))
  if (sources.length === 0)
    throw invalidArgument('no-such-source', `${options.instruction} failed: no source files were specified`)
  return sources
}

/** Returns the matching paths, sorted and without a leading slash. */
function matching(root: string, pattern: string, instruction: string): readonly string[] {
  const parts = partsOf(pattern, instruction)
  if (!/[*?[]/.test(pattern)) return [parts.join('/')]
  let found = ['']
  for (const part of parts) {
    if (!/[*?[\\]/.test(part)) {
      found = found.map((path) => join(path, part)).filter((path) => resolveWithin(root, path) !== undefined)
      continue
    }
    const glob = new Glob(part)
    found = found.flatMap((path) =>
      entriesOf(root, path)
        .filter((name) => glob.matches(name))
        .map((name) => join(path, name)),
    )
  }
  return found
}

function partsOf(pattern: string, instruction: string): readonly string[] {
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

function entriesOf(root: string, path: string): readonly string[] {
  const folder = resolveWithin(root, path)
  return folder !== undefined && lstatSync(folder).isDirectory() ? readdirSync(folder).sort() : []
}

async function keptSourceAt(root: string, path: string, options: SourceOptions): Promise<CopySource> {
  const context = kept.get(root)
  const key = JSON.stringify([path, options.excluded, options.parents, options.owners])
  const source = context?.sources.get(key) ?? (await sourceAt(root, path, options))
  if (context?.sources.has(key) === false && context.names + source.names.length < KEPT_NAMES) {
    context.sources.set(key, source)
    context.names += source.names.length + 1
  }
  return source
}

async function sourceAt(root: string, path: string, options: SourceOptions): Promise<CopySource> {
  const real = resolveWithin(root, path)
  if (real === undefined)
    throw invalidArgument(
      'no-such-source',
      `${options.instruction} failed: file not found in build context or excluded by .dockerignore: stat ${path}: file does not exist`,
    )
  const stats = lstatSync(real)
  const isFolder = stats.isDirectory()
  if (!isFolder && !stats.isFile())
    throw invalidArgument('no-such-source', `${options.instruction} failed: ${path} is neither a file nor a folder`)
  if (options.parents) return await withParents(root, relative(root, real), isFolder, options)
  if (isFolder) return await folderSource(real, await entriesIn(real, '', options.excluded), options)
  const described = await describe(Buffer.from(real), { name: '', stats }, options)
  return {
    folder: dirname(real),
    names: [basename(real)],
    isFolder,
    name: basename(path),
    hash: hash('sha256', described),
  }
}

interface Entry {
  readonly name: string
  readonly stats: Stats
}

async function withParents(root: string, path: string, isFolder: boolean, options: SourceOptions): Promise<CopySource> {
  const above = path.split('/').map((_part, index, parts) => {
    const name = parts.slice(0, index + 1).join('/')
    return { name: toBytes(name), stats: lstatSync(join(root, name)) }
  })
  const below = isFolder ? await entriesIn(root, path, options.excluded) : []
  // Files also count as a folder here, because their parent folders are copied with them.
  return await folderSource(root, [...above, ...below], options)
}

async function entriesIn(root: string, path: string, excluded: readonly string[]): Promise<readonly Entry[]> {
  const entries: Entry[] = []
  const rules = excluded.length === 0 ? undefined : new IgnoreRules(excluded.join('\n'))
  await walk(join(root, path), (found, stats, entry) => {
    const isCopied = stats.isFile() || stats.isDirectory() || stats.isSymbolicLink()
    if (isCopied && rules?.excludes(found.slice(1)) !== true)
      entries.push({ name: path === '' ? entry.path.slice(1) : toBytes(path) + entry.path, stats })
  })
  return entries.sort((a, b) => (a.name < b.name ? -1 : 1))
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
  return { folder, names: entries.map(({ name }) => name), isFolder: true, name: '', hash: all.digest('hex') }
}

/** Returns what identifies an entry's content. Times are left out, because each new checkout changes them. */
async function describe(path: Buffer, { name, stats }: Entry, { owners }: SourceOptions): Promise<string> {
  return JSON.stringify([
    name,
    stats.mode,
    owners ? [stats.uid, stats.gid] : [],
    stats.isSymbolicLink() ? readlinkSync(path) : '',
    stats.isFile() ? await checksumOf(path, stats) : stats.rdev,
  ])
}

/** Returns Docker's name for the copied files: `file:…`, `dir:…` or `multi:…`. */
export function digestOfSources(sources: readonly CopySource[]): string {
  const [first, ...others] = sources
  if (first !== undefined && others.length === 0) return `${first.isFolder ? 'dir' : 'file'}:${first.hash}`
  return `multi:${createHash('sha256')
    .update(sources.map(({ hash }) => hash).join(','))
    .digest('hex')}`
}
