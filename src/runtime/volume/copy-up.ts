/**
 * Fills an empty volume on its first use with the image's files from the mount path.
 *
 * A volume that has some of the files would never be filled again. So they are copied to a hidden directory in the
 * volume, which is renamed when it is complete, and then moved up. The next call repeats or completes an interrupted
 * copy. These directories are part of the data, so this also works after a move or a failover, and on a file server.
 */
import { randomUUID } from 'node:crypto'
import { closeSync, fstatSync, lstatSync, mkdirSync, renameSync, statSync } from 'node:fs'
import { internalError, invalidArgument, messageOf, systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import type { FileOwners } from '../confined/index.ts'
import { runCopyJob } from '../copy-jobs/index.ts'
import { syncFilesystem } from '../layers/linux/syscalls.ts'
import {
  copyAttributes,
  isEmptyDirectory,
  makeDirectoryInRoot,
  ON_PATH,
  OPEN_DIRECTORY,
  OPEN_PATH,
  openDirectoryAt,
  openInRoot,
  readEntries,
  removeEntry,
  RESOLVE_BENEATH,
  RESOLVE_NO_SYMLINKS,
  sharedPathOf,
  walk,
  within,
  withRoot,
} from '../tree/index.ts'
import { HIGH_ID_ADVICE, OVERFLOW_ID } from '../userns/subordinate-ids.ts'

/** A random text follows, because two nodes may fill a volume on a file server at the same time. */
const INCOMPLETE = '.essaim-incomplete-'
const COMPLETE = '.essaim-complete'
/** Each attempt deletes the earlier ones, so more of them are a container's own files. */
const MAX_INCOMPLETE = 100
const HIGH_OWNER = `the id of a file's owner is too high for the user namespace; ${HIGH_ID_ADVICE}`

type CopyUpOptions = Parameters<typeof copyUp>[0]

/**
 * Copies the files with owners, modes, times and capabilities. The volume's directory gets the attributes of the
 * image's directory. Other containers may change the volume at the same time.
 *
 * @throws internal `copy-up-failed`
 */
export async function copyUp(options: {
  readonly rootfs: string
  readonly destination: string
  readonly target: string
  /** The directory within the volume that is mounted. */
  readonly subpath?: string | undefined
  /** False if only the directory of `subpath` is needed. */
  readonly copies?: boolean
  /** A reader neither creates the directory of `subpath`, nor takes the directory from its owner. */
  readonly isReadOnly?: boolean
  /** The copy also survives a power cut. */
  readonly isDurable?: boolean
  /** The owners of the files in `rootfs` and `target`. */
  readonly owners: FileOwners
}): Promise<void> {
  if (options.subpath !== undefined && options.isReadOnly !== true) createIfMissing(options.target, options.subpath)
  if (options.copies === false) return
  const source = openDirectory(options.rootfs, options.destination)
  if (source === undefined) return
  try {
    const volume = openDirectory(options.target, options.subpath ?? '.', RESOLVE_BENEATH)
    if (volume === undefined) return
    try {
      await fill(source, volume, options)
    } finally {
      closeSync(volume)
    }
  } catch (cause) {
    throw internalError(
      'copy-up-failed',
      `cannot copy the image's content at ${options.destination} into the volume: ${explainCopyError(cause)}`,
      { cause },
    )
  } finally {
    closeSync(source)
  }
}

function explainCopyError(cause: unknown): string {
  return systemErrorCode(cause) === 'EOVERFLOW' ? HIGH_OWNER : messageOf(cause)
}

async function fill(source: number, volume: number, options: CopyUpOptions): Promise<void> {
  const { isDurable = false, isReadOnly = false } = options
  const takeAttributes = (): void => {
    if (!isReadOnly) copyAttributes(source, volume, fstatSync(source))
  }
  const wasInterrupted = await moveUp(volume)
  if (!wasInterrupted && !(await discardIncomplete(volume))) return
  if (!wasInterrupted && !isEmptyDirectory(source)) {
    const name = `${INCOMPLETE}${randomUUID()}`
    mkdirSync(within(volume, name), 0o700)
    using opened = new DisposableStack()
    const target = opened.adopt(openInRoot(volume, name, OPEN_DIRECTORY, RESOLVE_NO_SYMLINKS), closeSync)
    await copyFiles(source, target, options)
    takeAttributes()
    if (isDurable) await syncFilesystem(`/proc/self/fd/${volume}`)
    renameSync(within(volume, name), within(volume, COMPLETE))
    await moveUp(volume)
  }
  takeAttributes()
}

async function copyFiles(source: number, target: number, options: CopyUpOptions): Promise<void> {
  const { rootfs, destination, owners } = options
  if (owners.kind === 'stack') {
    await refuseUnmapped(source)
    ON_PATH.chown(target, owners.ids.uids.first, owners.ids.gids.first)
  }
  const request = { source: rootfs, path: destination, target: sharedPathOf(target) }
  await runCopyJob('copyDirectory', request, { subject: rootfs, owners })
}

/**
 * Looks for owners that a helper with a stack's ids would take for `nobody`.
 *
 * @throws invalid-argument `id-not-mapped`
 */
async function refuseUnmapped(directory: number): Promise<void> {
  await walk(sharedPathOf(directory), (_path, facts) => {
    if (facts.uid === OVERFLOW_ID || facts.gid === OVERFLOW_ID) throw invalidArgument('id-not-mapped', HIGH_OWNER)
  })
}

/**
 * Moves the files of a complete copy to their places, without replacing any. Returns false if there is no such copy.
 */
async function moveUp(volume: number): Promise<boolean> {
  const complete = openDirectoryAt(volume, COMPLETE)
  if (complete === undefined) return false
  using opened = new DisposableStack()
  for await (const name of readEntries(opened.adopt(complete, closeSync)))
    if (lstatSync(within(volume, name), { throwIfNoEntry: false }) === undefined)
      renameSync(within(complete, name), within(volume, name))
  await removeEntry(volume, COMPLETE)
  return true
}

/** Deletes interrupted copies. Returns false if the volume has other files. */
async function discardIncomplete(volume: number): Promise<boolean> {
  const names: string[] = []
  for await (const name of readEntries(volume)) {
    if (!name.startsWith(INCOMPLETE) || names.push(name) > MAX_INCOMPLETE) return false
  }
  for (const name of names) {
    // If another node still writes there, it must not take the remains for its complete copy.
    const doomed = `${INCOMPLETE}${randomUUID()}`
    renameSync(within(volume, name), within(volume, doomed))
    await removeEntry(volume, doomed)
  }
  return true
}

/** Leaves other problems, such as a link that leads out of the volume, to the mount, which reports them. */
function createIfMissing(volume: string, subpath: string): void {
  try {
    withRoot(volume, (rootFd) => closeSync(openInRoot(rootFd, subpath, OPEN_PATH, RESOLVE_BENEATH)))
  } catch (error) {
    if (systemErrorCode(error) !== 'ENOENT') return
    try {
      // A service that may write to the volume may also write to its new directory.
      const owner = statSync(volume)
      makeDirectoryInRoot(volume, subpath, owner.uid === 0 ? undefined : owner)
    } catch (cause) {
      const reason = systemErrorCode(cause) === 'ENOENT' ? 'a link on that path leads to nothing' : messageOf(cause)
      throw internalError('copy-up-failed', `cannot create ${subpath} in the volume: ${reason}`, { cause })
    }
  }
}

/** Returns undefined when there is no directory at this path. */
function openDirectory(root: string, path: string, resolve = 0): number | undefined {
  return unlessErrno(['ENOENT', 'ENOTDIR', 'ELOOP', 'EXDEV'], () =>
    withRoot(root, (rootFd) => openInRoot(rootFd, path, OPEN_DIRECTORY, resolve)),
  )
}
