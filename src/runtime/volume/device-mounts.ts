/** Mounts local volumes that have driver options (`type`, `o`, `device`), and parts of volumes. */
import { lookup } from 'node:dns/promises'
import { closeSync, fstatSync, mkdirSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { failedPrecondition, invalidArgument, messageOf, notFound, systemErrorCode } from '../../shared/base/errors.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import {
  MNT_DETACH,
  MS_BIND,
  MS_PROPAGATION,
  MS_REC,
  MS_REMOUNT,
  MS_SLAVE,
  mount,
  unmount,
} from '../layers/linux/syscalls.ts'
import { OPEN_PATH, openInRoot, RESOLVE_NO_SYMLINKS, withRoot } from '../tree/index.ts'
import { type VolumeMount, withServerAddress } from './mount-options.ts'

/**
 * Mounts a volume's device at its data directory. Resolves the name of an NFS or CIFS server first.
 *
 * @throws failed-precondition `volume-mount-failed`
 */
export async function mountDevice({
  plan,
  path,
  part,
}: {
  readonly plan: VolumeMount
  readonly path: string
  /** The directory of a bind mount, if a container could replace it with a link. */
  readonly part: { readonly root: string; readonly path: string } | undefined
}): Promise<void> {
  let isMounted = false
  try {
    using stack = new DisposableStack()
    const fd = part && stack.adopt(openPart(part.root, part.path, OPEN_PATH, RESOLVE_NO_SYMLINKS), closeSync)
    const device = fd === undefined ? plan.device : `/proc/self/fd/${fd}`
    const data =
      plan.serverName === undefined ? plan.data : withServerAddress(plan.data, (await lookup(plan.serverName)).address)
    mount(device, path, plan.type, plan.isBind ? plan.flags | MS_REC : plan.flags, plan.isBind ? '' : data)
    isMounted = true
    // Without this, unmounting the volume would also unmount the host's mounts inside it, because systemd makes
    // mounts shared.
    if (plan.isBind) mount('', path, '', MS_REC | (plan.flags & MS_PROPAGATION || MS_SLAVE), '')
    // The flags of a bind mount need a second call.
    if (plan.isBind && (plan.flags & ~(MS_BIND | MS_REC | MS_PROPAGATION)) !== 0)
      mount('', path, '', plan.flags | MS_REMOUNT, '')
  } catch (error) {
    // Undo the mount. Otherwise the next container would use it, although it lacks some of the requested flags.
    if (isMounted) unmount(path, MNT_DETACH)
    throw failedPrecondition(
      'volume-mount-failed',
      `error while mounting volume '${path}': failed to mount local volume: mount ${toSafeText(plan.device)}:${path}, flags: ` +
        `0x${plan.flags.toString(16)}${plan.data === '' ? '' : `, data: ${hideValues(plan.data)}`}: ${reason(error)}`,
      { cause: error },
    )
  }
}

/** The options whose values help to find a mistake, and are no secrets. */
const PUBLIC_OPTION = /^(addr|(nfs)?vers|port|proto|sec|size|[ug]id|(file_|dir_)?mode)=[\w.:%-]*$/

/** Leaves out even the names of other options, because a password with a comma would look like several. */
function hideValues(data: string): string {
  const options = data.split(/(?<!,),(?!,)/)
  const shown = options.filter((option) => PUBLIC_OPTION.test(option))
  return [...shown, ...(shown.length < options.length ? ['***'] : [])].join()
}

const REASONS: Readonly<Record<string, string>> = {
  ENOENT: 'no such file or directory',
  EACCES: 'permission denied',
  EPERM: 'operation not permitted',
  ENODEV: 'no such device',
  EINVAL: 'invalid argument',
  ECONNREFUSED: 'connection refused',
  ETIMEDOUT: 'connection timed out',
  ENOTBLK: 'block device required',
  ENOTDIR: 'not a directory',
}

function reason(error: unknown): string {
  return REASONS[systemErrorCode(error) ?? ''] ?? messageOf(error)
}

export interface PartMount {
  readonly root: string
  readonly path: string
  /** A path that only the host can change. It is created if it is missing. */
  readonly target: string
  /**
   * `MS_PRIVATE`, `MS_SLAVE` or `MS_SHARED`. A shared mount must be made private before it is unmounted. Otherwise the
   * host's own mounts inside it are unmounted too.
   */
  readonly propagation: number
  /** Further restrictions of openat2(2). */
  readonly resolve?: number | undefined
}

/** Mounts a directory or file below a root. @throws the errors of `openPart`; the system's error */
export function bindPart({ root, path, target, propagation, resolve }: PartMount): void {
  const fd = openPart(root, path, OPEN_PATH, resolve)
  try {
    if (fstatSync(fd).isDirectory()) mkdirSync(target, { recursive: true, mode: 0o700 })
    else if (!pathExists(target)) closeSync(openSync(target, 'wx', 0o600))
    mount(`/proc/self/fd/${fd}`, target, '', MS_BIND | MS_REC, '')
    mount('', target, '', propagation | MS_REC, '')
  } finally {
    closeSync(fd)
  }
}

/**
 * Opens a subpath of a volume. Links cannot lead out of the volume.
 *
 * @returns a descriptor that the caller closes
 * @throws not-found `no-such-subpath`; with RESOLVE_BENEATH, invalid-argument `subpath-escapes`
 */
export function openPart(volume: string, subpath: string, flags: number, resolve = 0): number {
  return withRoot(volume, (rootFd) => {
    try {
      return openInRoot(rootFd, subpath, flags, resolve)
    } catch (cause) {
      if (systemErrorCode(cause) === 'EXDEV')
        throw invalidArgument('subpath-escapes', `path concatenation escapes the base directory, subpath: ${subpath}`, {
          cause,
          hint: 'a link in a subpath must be relative, and stay in the volume or image',
        })
      const reason =
        systemErrorCode(cause) === 'ELOOP' ? 'too many levels of symbolic links' : 'no such file or directory'
      throw notFound('no-such-subpath', `cannot access path ${join(volume, subpath)}: ${reason}`, {
        cause,
        ...(systemErrorCode(cause) === 'ENOENT' && { hint: 'only a writable mount of a volume creates its subpath' }),
      })
    }
  })
}
