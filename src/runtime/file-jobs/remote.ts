/** Finds remote file systems, which wait for a server or a FUSE program. Makes no system call on them. */
import { readlinkSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { unlessErrno } from '../../shared/base/errors.ts'
import type { FileOwners } from '../confined/index.ts'
import { mountTable } from '../layers/overlay-mount.ts'

const REMOTE_TYPE =
  /^(nfs4?|cifs|smb3|ceph|9p|fuse(blk)?(\..*)?|virtiofs|vboxsf|afs|lustre|gfs2|ocfs2|beegfs|gpfs|pvfs2|autofs)$/
/** As many as the kernel follows. */
export const MAX_LINKS = 40

function remotePoints(pid?: number): readonly string[] {
  return mountTable(pid).flatMap(({ path, type }) => (REMOTE_TYPE.test(type) ? path : []))
}

/** Returns whether the mount namespace of a process has a remote file system. */
export function hasRemoteMount(pid: number): boolean {
  return remotePoints(pid).length > 0
}

/** Returns whether a path of the host leads through a remote file system, or has one mounted below it. */
export function mayHang(path: string): boolean {
  const points = remotePoints()
  return points.length > 0 && touchesRemote(path, points, MAX_LINKS)
}

/** A remote file system checks the caller's user id, so capabilities do not replace running as root. */
export function adaptOwners(owners: FileOwners, isRemote: boolean): FileOwners {
  return isRemote && owners.kind === 'unchanged' ? { kind: 'needs-root' } : owners
}

function touchesRemote(path: string, points: readonly string[], linksLeft: number): boolean {
  const names = path.split('/')
  let here = '/'
  for (const [index, name] of names.entries()) {
    here = join(here, name)
    if (points.includes(here)) return true
    const target = findTarget(here)
    if (target !== undefined)
      return (
        linksLeft > 0 && touchesRemote(resolve(dirname(here), target, ...names.slice(index + 1)), points, linksLeft - 1)
      )
  }
  return points.some((point) => point.startsWith(join(here, '/')))
}

/** Returns undefined when there is no link at the path. */
export function findTarget(path: string): string | undefined {
  return unlessErrno(['EINVAL', 'ENOENT', 'ENOTDIR', 'ELOOP', 'ENAMETOOLONG', 'EACCES'], () => readlinkSync(path))
}
