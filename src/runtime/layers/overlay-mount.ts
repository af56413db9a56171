/** Mounts overlayfs with any number of lower directories that the kernel accepts. */
import { closeSync, openSync, readFileSync, realpathSync, rmSync, statSync } from 'node:fs'
import { basename, dirname } from 'node:path'
import { failedPrecondition, messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import { MNT_DETACH, mount, mountLater, unmount } from './linux/syscalls.ts'

export interface OverlayPaths {
  /** Lower directories, topmost first. Relative paths are relative to `base`. */
  readonly lower: readonly string[]
  readonly base: string
  /** Writable directories. Absent for a read-only mount. */
  readonly writable?: WritableDirectories
  readonly target: string
}

interface WritableDirectories {
  readonly upper: string
  readonly work: string
  /**
   * Never syncs, so a power failure may corrupt the upper directory. Otherwise the unmount waits until the whole
   * filesystem of that directory is on the disk. Call `allowMountAgain` before another mount with the same work
   * directory.
   */
  readonly isVolatile?: boolean
}

/** mount(2) copies one page of options, including the final zero byte. It drops the rest without an error. */
const LONGEST_OPTIONS = 4_095

/**
 * `redirect_dir` and `metacopy` would create entries in the upper directory that cannot be exported as a layer. `index`
 * would refuse a lower directory that two containers share.
 */
const FIXED_OPTIONS = 'index=off,redirect_dir=off,metacopy=off'

/** Escapes backslash, comma and colon, which separate options and directories. */
function escaped(path: string): string {
  return path.replaceAll(/[\\,:]/g, (character) => `\\${character}`)
}

/**
 * Returns the mount options. Pure.
 *
 * @param base a shorter path of `paths.base`, for lists that would otherwise be too long
 */
export function overlayOptions(paths: OverlayPaths, base: string = paths.base): string {
  const lower = paths.lower.map((path) => escaped(path.startsWith('/') ? path : `${base}/${path}`)).join(':')
  if (paths.writable === undefined) return `lowerdir=${lower},${FIXED_OPTIONS}`
  const { upper, work, isVolatile } = paths.writable
  const options = `lowerdir=${lower},upperdir=${escaped(upper)},workdir=${escaped(work)},${FIXED_OPTIONS}`
  return isVolatile ? `${options},volatile` : options
}

/**
 * Removes the mark that a volatile mount leaves in its work directory. The kernel refuses to mount a marked directory.
 * Source: Linux, Documentation/filesystems/overlayfs.rst, "Volatile mount".
 */
export function allowMountAgain(work: string): void {
  rmSync(`${work}/work/incompat`, { recursive: true, force: true })
}

/**
 * Mounts overlayfs.
 *
 * @throws failed-precondition `overlay-mount-failed`
 */
export function mountOverlay(paths: OverlayPaths): void {
  const options = overlayOptions(paths)
  try {
    if (arePlain(options)) mount('overlay', paths.target, 'overlay', 0, options)
    else mountByDescriptors(paths)
  } catch (error) {
    mountOverlay(withoutVolatile(paths, error))
  }
}

/**
 * Mounts overlayfs off the main thread.
 *
 * @throws failed-precondition `overlay-mount-failed`
 */
export async function mountOverlayLater(paths: OverlayPaths): Promise<void> {
  const options = overlayOptions(paths)
  try {
    if (arePlain(options)) await mountLater('overlay', paths.target, 'overlay', 0, options)
    else mountByDescriptors(paths)
  } catch (error) {
    await mountOverlayLater(withoutVolatile(paths, error))
  }
}

/**
 * Returns the paths for a second attempt. After a write error anywhere on the filesystem, the kernel refuses volatile
 * mounts until syncfs(2) has reported that error. A sync here would hide the error from those who need it.
 *
 * @throws failed-precondition `overlay-mount-failed` if the first attempt has failed for another reason
 */
function withoutVolatile(paths: OverlayPaths, error: unknown): OverlayPaths {
  if (paths.writable?.isVolatile !== true || systemErrorCode(error) !== 'EIO') throw refused(paths, error)
  return { ...paths, writable: { ...paths.writable, isVolatile: false } }
}

function refused(paths: OverlayPaths, error: unknown): Error {
  return failedPrecondition('overlay-mount-failed', `cannot mount the root filesystem: ${messageOf(error)}`, {
    cause: error,
    facts: { target: paths.target, layers: paths.lower.length },
    hint: 'the data root must be on a filesystem that overlayfs accepts (ext4, xfs with ftype=1, btrfs), not on overlayfs itself',
  })
}

/** Returns whether the options fit, and have no characters that the kernel or a security module could misread. */
const arePlain = (options: string): boolean => options.length <= LONGEST_OPTIONS && /^[\w/.,:=-]*$/.test(options)

/**
 * Mounts with the lower directories named by descriptors. Each then takes only some 25 bytes, whatever its path. This
 * matters because a Dockerfile can influence the path of a lower directory. If the kernel cut off long options right
 * after `:/`, the host's root would become a lower directory.
 */
function mountByDescriptors(paths: OverlayPaths): void {
  const opened: number[] = []
  const named = (path: string): string => {
    const fd = openSync(path, 'r')
    opened.push(fd)
    return `/proc/self/fd/${fd}`
  }
  try {
    const lower = paths.lower.map((path) => (path.startsWith('/') ? named(path) : path))
    const options = overlayOptions({ ...paths, lower }, named(paths.base))
    if (Buffer.byteLength(options) > LONGEST_OPTIONS)
      throw new Error(`its options have more than ${LONGEST_OPTIONS} bytes`)
    mount('overlay', paths.target, 'overlay', 0, options)
  } finally {
    for (const fd of opened) closeSync(fd)
  }
}

/** Unmounts lazily: processes can still use their open files. Does nothing when `target` is not mounted. */
export function unmountOverlay(target: string): void {
  try {
    unmount(target, MNT_DETACH)
  } catch (error) {
    // EINVAL: not a mount point.
    if (!['EINVAL', 'ENOENT'].includes(systemErrorCode(error) ?? '')) throw error
  }
}

/** Returns the mounts that a process sees, by default this one. Source: proc(5), mountinfo. */
export function mountTable(pid?: number): readonly { readonly path: string; readonly type: string }[] {
  return readFileSync(`/proc/${pid ?? 'self'}/mountinfo`, 'utf8')
    .split('\n')
    .map((line) => {
      const fields = line.split(' ')
      const path = (fields[4] ?? '').replaceAll(/\\([0-7]{3})/g, (_all, digits: string) =>
        String.fromCharCode(Number.parseInt(digits, 8)),
      )
      return { path, type: fields[fields.indexOf('-') + 1] ?? '' }
    })
}

/** Returns all mount points of this process below a directory, innermost first. */
export function mountPointsBelow(directory: string): readonly string[] {
  return mountTable()
    .flatMap(({ path }) => (path.startsWith(`${directory}/`) ? path : []))
    .reverse()
}

/** Returns true when another file system is mounted at the directory. */
export function isMountPoint(directory: string): boolean {
  const here = statSync(directory, { throwIfNoEntry: false })
  if (here === undefined) return false
  return here.dev !== statSync(dirname(directory)).dev
}

/**
 * Returns whether the mount table lists the path. It is slower than `isMountPoint`, but it also sees bind mounts within
 * one file system, and never waits for a network file system.
 */
export function isInMountTable(path: string): boolean {
  const parent = realpathSync(dirname(path))
  return mountPointsBelow(parent).includes(`${parent}/${basename(path)}`)
}
