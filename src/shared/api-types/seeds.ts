/**
 * Seeds: the files that a volume gets from a directory of its project. See docs/design/volumes.md#seeds. Pure.
 */
import type { IgnoreFile } from './gitignore.ts'

/** What a user can choose for the files of a directory that git does not track. */
export const UNTRACKED_CHOICES = ['ship', 'copy', 'skip'] as const
export type UntrackedChoice = (typeof UNTRACKED_CHOICES)[number]

/** The directory at the top of a volume that records which files the volume has got, and keeps replaced ones. */
export const SEED_DIRECTORY = '.essaim'
/** The file of a seed's image that has its `SeedManifest`. */
export const MANIFEST_FILE = SEED_DIRECTORY
/** A node holds the lists of several versions in memory. */
export const MAX_SEED_FILES = 50_000
/** A volume records as many versions as a stack keeps releases. */
export const MAX_SEED_VERSIONS = 10
/** Every node that runs the service gets a copy of each version. Larger directories are usually data. */
export const MAX_SHIPPED_BYTES = 256 << 20

/**
 * Describes files by their relative paths. A value is `d` for a directory. Otherwise it is `f` (file), `x` (executable
 * file) or `l` (link), followed by the start of the SHA-256 of the content or the link's target.
 */
export type FileList = ReadonlyMap<string, string>

/** A `FileList` in JSON. An object would give paths such as `__proto__` another meaning. */
export type FilePairs = readonly (readonly [path: string, entry: string])[]

/** What git says about a directory of a project. Paths are relative to that directory, which is ''. */
export interface SeedManifest {
  /** The files of the version that git does not track. */
  readonly untracked: readonly string[]
  /** What the project has, but neither sends nor ignores. A directory stands for everything in it. */
  readonly unsent: readonly string[]
  /** The parts that the project mounts. Nothing is known about the others. */
  readonly mounted: readonly string[]
  /** The path of the directory in its repository, with a final slash; '' for the top. */
  readonly prefix: string
  readonly ignoreFiles: readonly IgnoreFile[]
}

/** The files that one release has for a volume. */
export interface SeedVersion {
  /** '' for a version without files, or a mix of two versions. */
  readonly image: string
  readonly files: FilePairs
  /** Absent for a version without files, and for one of 0.4.0. */
  readonly manifest?: SeedManifest | undefined
  /** For the version that a volume has: the files of earlier versions that have stayed, as they were sent. */
  readonly kept?: FilePairs | undefined
  /** For the version that a volume has: the paths that the volume had before a release sent them. */
  readonly preexisting?: readonly string[] | undefined
}

/** What a manager asks a node to compare with a volume. */
export interface SeedOrder {
  /** Without a version, the node reports on the worst case. */
  readonly version?: SeedVersion | undefined
  /** The node also reports on each version that the volume has recorded, because only the leader knows the target. */
  readonly isRollback: boolean
}

/** What one version would change in a volume. `SeedChange` in proto/releases.proto explains the fields. */
export interface SeedReport {
  readonly image: string
  readonly isExact: boolean
  readonly conflicts: readonly string[]
  readonly conflictCount: number
  readonly deleted: readonly string[]
  readonly deletedCount: number
  readonly written: readonly string[]
  readonly writtenCount: number
  readonly replaced: readonly string[]
  readonly replacedCount: number
  readonly kept: readonly string[]
  readonly keptCount: number
  readonly equivalentImage: string
  readonly isEmpty: boolean
}

/** A node shortens what exceeds these limits, and a manager refuses it. */
export const SEED_REPORT_LIMITS = { paths: 20, pathLength: 200, imageLength: 1_000 }

const isTexts = (value: unknown): boolean => Array.isArray(value) && value.every((each) => typeof each === 'string')

function isIgnoreFile(value: unknown): boolean {
  const { directory, patterns } = Object(value) as Record<string, unknown>
  return typeof directory === 'string' && isTexts(patterns)
}

export function isSeedManifest(value: unknown): value is SeedManifest {
  const { untracked, unsent, mounted, prefix, ignoreFiles } = Object(value) as Record<string, unknown>
  const hasPaths = [untracked, unsent, mounted].every(isTexts) && typeof prefix === 'string'
  return hasPaths && Array.isArray(ignoreFiles) && ignoreFiles.every(isIgnoreFile)
}

export const DIRECTORY_ENTRY = 'd'
/** Stands for anything that no project can have, such as a pipe or a huge file. */
export const FOREIGN_ENTRY = '?'

const DIGEST_LENGTH = 24

/** @param sha256 in hexadecimal digits */
export const toFileEntry = (mode: number, sha256: string): string =>
  ((mode & 0o100) === 0 ? 'f' : 'x') + sha256.slice(0, DIGEST_LENGTH)

export const toLinkEntry = (sha256: string): string => `l${sha256.slice(0, DIGEST_LENGTH)}`

/** Ignores the mode, because many entrypoints run `chmod -R`. Undefined stands for a missing file. */
export const hasSameContent = (left: string | undefined, right: string | undefined): boolean =>
  left?.replace(/^x/, 'f') === right?.replace(/^x/, 'f')
