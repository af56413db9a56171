/**
 * The objects of a tree. An object is the content of a file, or a directory: the JSON array of its entries, sorted by
 * name. Its name is its SHA-256 digest, so the digest of the top directory identifies the whole tree. Times and owners
 * are left out, because each checkout has other ones.
 */
import { invalidArgument, messageOf } from '../../shared/base/errors.ts'

export type TreeMember = { readonly Name: string } & (
  | { readonly Type: 'file'; readonly Mode: number; readonly Digest: string; readonly Size: number }
  | { readonly Type: 'folder'; readonly Mode: number; readonly Digest: string }
  | { readonly Type: 'link'; readonly Target: string }
)

export const TREE_DIGEST = /^sha256:[a-f\d]{64}$/

/** The limits of one tree. A forgotten `node_modules` fits; a forgotten database rarely does. */
export const MAX_TREE_BYTES = 2 * 2 ** 30
export const MAX_TREE_ENTRIES = 250_000
/** Leaves room for the node's own directories within PATH_MAX. */
export const MAX_PATH_BYTES = 2_048
/** About 50,000 entries. */
export const MAX_DIRECTORY_BYTES = 8 << 20
/** Limit for all directory lists of a tree. The largest usual tree needs about half of this. */
export const MAX_LIST_BYTES = 64 << 20
const MAX_NAME_BYTES = 255

export function formatDirectory(entries: readonly TreeMember[]): Buffer {
  return Buffer.from(JSON.stringify(entries.toSorted((a, b) => (a.Name < b.Name ? -1 : 1))))
}

export const badTree = (why: string): Error => invalidArgument('bad-tree', `invalid tree of files: ${why}`)

/** @throws invalid-argument `bad-tree` */
export function parseDirectory(content: Buffer): readonly TreeMember[] {
  let entries: unknown
  try {
    entries = JSON.parse(content.toString()) as Partial<TreeMember>[] | null
  } catch (error) {
    throw badTree(`a directory is not JSON: ${messageOf(error)}`)
  }
  if (!Array.isArray(entries) || !entries.every(isEntry)) throw badTree('a directory has an invalid entry')
  // With the same name twice, a link could be followed by a directory that is then written through it.
  if (!entries.every(({ Name }, index) => Name > (entries[index - 1]?.Name ?? '')))
    throw badTree('the names in a directory must be sorted and unique')
  return entries
}

/** Two texts with different unpaired surrogates would be the same name on the disk. */
const isText = (value: unknown, maxBytes: number): value is string =>
  typeof value === 'string' && /^[^\0\p{Surrogate}]+$/u.test(value) && Buffer.byteLength(value) <= maxBytes

const isUpTo = (value: unknown, max: number): boolean =>
  typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= max

function isEntry(entry: unknown): entry is TreeMember {
  const { Name, Type, Mode, Digest, Size, Target } = Object(entry) as Record<string, unknown>
  if (!isText(Name, MAX_NAME_BYTES) || Name.includes('/') || Name === '.' || Name === '..') return false
  if (Type === 'link') return isText(Target, MAX_PATH_BYTES)
  if (!isUpTo(Mode, 0o777) || typeof Digest !== 'string' || !TREE_DIGEST.test(Digest)) return false
  return Type === 'folder' || (Type === 'file' && isUpTo(Size, Number.MAX_SAFE_INTEGER))
}
