/**
 * Writes a stored tree into a directory. If the directory has an earlier tree, only the differences are written.
 *
 * No link is followed: names are unique in their directory, and an entry is removed before another type takes its name.
 * The directory is sealed too. No other process may write to it.
 */
import { chmodSync, closeSync, mkdirSync, openSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { setImmediate } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { sealTree } from '../../runtime/tree/index.ts'
import type { StackFiles, TreeMember } from '../file-trees/index.ts'

/** More than the builder keeps. Beyond it, the oldest is forgotten, and written anew at its next use. */
const MAX_DIRECTORIES = 100

export class Checkouts {
  /** The tree in each directory. After a restart it is unknown, and so a crash cannot leave a wrong file. */
  readonly #trees = new Map<string, string>()

  /**
   * @param tree a tree for which `files.has` has returned true
   * @param directory empty, or as an earlier call has left it
   * @throws data-loss `object-damaged`
   */
  async write(files: StackFiles, tree: string, directory: string, signal: AbortSignal): Promise<void> {
    const before = readdirSync(directory).length === 0 ? undefined : this.#trees.get(directory)
    this.#trees.delete(directory)
    using sealed = sealTree(directory, 'write')
    await writeDirectory({ files, signal }, sealed.path, tree, before)
    this.#trees.set(directory, tree)
    for (const oldest of [...this.#trees.keys()].slice(0, -MAX_DIRECTORIES)) this.#trees.delete(oldest)
  }
}

interface Writing {
  readonly files: StackFiles
  readonly signal: AbortSignal
}

/** @param before the digest of the directory's current content; undefined if that is unknown */
async function writeDirectory(
  writing: Writing,
  path: string,
  digest: string,
  before: string | undefined,
): Promise<void> {
  if (digest === before) return
  const { files, signal } = writing
  const entries = files.readDirectory(digest)
  if (entries === undefined) throw files.lost(digest)
  const old = new Map((before === undefined ? [] : files.readDirectory(before))?.map((entry) => [entry.Name, entry]))
  const kept = new Set(entries.filter((entry) => canKeep(old.get(entry.Name), entry)).map(({ Name }) => Name))
  for (const name of readdirSync(path)) if (!kept.has(name)) await rm(`${path}/${name}`, { recursive: true })
  for (const entry of entries) {
    signal.throwIfAborted()
    const present = kept.has(entry.Name) ? old.get(entry.Name) : undefined
    if (!isDeepStrictEqual(present, entry)) await writeEntry(writing, `${path}/${entry.Name}`, entry, present)
  }
}

const canKeep = (old: TreeMember | undefined, entry: TreeMember): boolean =>
  (old?.Type === 'folder' && entry.Type === 'folder') || isDeepStrictEqual(old, entry)

async function writeEntry(writing: Writing, path: string, entry: TreeMember, present: TreeMember | undefined) {
  await setImmediate()
  if (entry.Type === 'link') {
    symlinkSync(entry.Target, path)
    return
  }
  if (entry.Type === 'file') await writeContent(writing, path, entry.Digest)
  else {
    if (present === undefined) mkdirSync(path)
    await writeDirectory(writing, path, entry.Digest, present?.Type === 'folder' ? present.Digest : undefined)
  }
  chmodSync(path, entry.Mode)
}

async function writeContent({ files, signal }: Writing, path: string, digest: string): Promise<void> {
  const object = files.open(digest)
  if (object === undefined) throw files.lost(digest)
  const fd = openSync(path, 'wx', 0o600)
  try {
    for await (const chunk of object.content) {
      signal.throwIfAborted()
      writeFileSync(fd, chunk)
    }
  } finally {
    closeSync(fd)
  }
}
