/** Walks a stored tree: finds the objects that are missing, and checks the limits. */
import { setImmediate } from 'node:timers/promises'
import { Allowance } from '../../shared/base/allowance.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { badTree, MAX_LIST_BYTES, MAX_PATH_BYTES, MAX_TREE_BYTES, MAX_TREE_ENTRIES, type TreeMember } from './format.ts'

export interface StoredObjects {
  /** Returns undefined if the object is missing. */
  sizeOf(digest: string): number | undefined
  /** Returns undefined if the object is missing or corrupt. */
  readDirectory(digest: string): readonly TreeMember[] | undefined
}

/** The sums for a directory and all below it. An object counts each time that it is used, as it does in a checkout. */
export interface Totals {
  readonly bytes: number
  readonly entries: number
  readonly pathBytes: number
  readonly isComplete: boolean
}

const ENTRIES_PER_BATCH = 500
const NOTHING = { bytes: 0, entries: 0, pathBytes: 0 }

const tooLarge = (limit: string): Error => invalidArgument('tree-too-large', `the tree of files has more than ${limit}`)

export class Survey {
  /** With their sizes. A missing directory has the size 0. */
  readonly missing = new Map<string, number>()
  readonly #objects: StoredObjects
  readonly #complete: Map<string, Totals>
  readonly #incomplete = new Map<string, Totals>()
  readonly #lists = new Allowance(MAX_LIST_BYTES, () => tooLarge(`${MAX_TREE_ENTRIES} files`))
  #steps = 0

  /**
   * @param complete the directories that are known to be complete. The survey skips them, and adds those that it finds
   */
  constructor(objects: StoredObjects, complete: Map<string, Totals>) {
    this.#objects = objects
    this.#complete = complete
  }

  /** @throws invalid-argument `bad-tree`, `tree-too-large` */
  async directory(digest: string, depth = 0): Promise<Totals> {
    if (2 * depth > MAX_PATH_BYTES) throw tooLarge(`${MAX_PATH_BYTES} bytes in a path`)
    const known = this.#complete.get(digest) ?? this.#incomplete.get(digest)
    if (known !== undefined) return known
    this.#lists.spend(this.#objects.sizeOf(digest) ?? 0)
    const entries = this.#objects.readDirectory(digest)
    if (entries === undefined) this.missing.set(digest, 0)
    let totals: Totals = { ...NOTHING, isComplete: entries !== undefined }
    for (const entry of entries ?? []) {
      if ((this.#steps += 1) % ENTRIES_PER_BATCH === 0) await setImmediate()
      totals = withEntry(totals, entry.Name, await this.#entry(entry, depth))
    }
    const kept = totals.isComplete ? this.#complete : this.#incomplete
    kept.set(digest, totals)
    return totals
  }

  async #entry(entry: TreeMember, depth: number): Promise<Totals> {
    if (entry.Type === 'link') return { ...NOTHING, isComplete: true }
    if (entry.Type === 'folder') return await this.directory(entry.Digest, depth + 1)
    // After a power failure, an object may be shorter than it was.
    const size = this.#objects.sizeOf(entry.Digest) ?? -1
    if (size > entry.Size) throw badTree('a file is larger than its directory says')
    if (size < entry.Size) this.missing.set(entry.Digest, entry.Size)
    return { ...NOTHING, bytes: entry.Size, isComplete: size === entry.Size }
  }
}

function withEntry(totals: Totals, name: string, entry: Totals): Totals {
  const bytes = totals.bytes + entry.bytes
  const entries = totals.entries + entry.entries + 1
  const pathBytes = Math.max(totals.pathBytes, 1 + Buffer.byteLength(name) + entry.pathBytes)
  if (bytes > MAX_TREE_BYTES) throw tooLarge(`${MAX_TREE_BYTES / 2 ** 30} GiB`)
  if (entries > MAX_TREE_ENTRIES) throw tooLarge(`${MAX_TREE_ENTRIES} files`)
  if (pathBytes > MAX_PATH_BYTES) throw tooLarge(`${MAX_PATH_BYTES} bytes in a path`)
  return { bytes, entries, pathBytes, isComplete: totals.isComplete && entry.isComplete }
}
