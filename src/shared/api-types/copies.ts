/**
 * The owners, modes and times of a directory that is copied into a new volume. A tree of files has no place for them,
 * so they travel in one more file of the copy. See docs/design/volumes.md#seeds. Pure.
 */
import { SEED_DIRECTORY } from './seeds.ts'

/** The file at the top of a copy that has its `CopyAttributes` as JSON. No file of a project has this name. */
export const ATTRIBUTES_FILE = SEED_DIRECTORY

export interface CopiedFile {
  /** Relative to the directory, which is `.` itself. */
  readonly path: string
  readonly uid: number
  readonly gid: number
  /** The permission bits of `st_mode`. */
  readonly mode: number
  readonly modifiedMs: number
}

export interface CopyAttributes {
  /** The directory itself comes first. */
  readonly files: readonly CopiedFile[]
  /** All files belong to a person's account, which says nothing about the user that a container needs. */
  readonly isPersonal: boolean
}
