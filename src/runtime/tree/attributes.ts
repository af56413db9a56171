/** Copies owner, permissions, times and extended attributes between open files. */
import { chmodSync, chownSync, fchmodSync, fchownSync, fstatSync, futimesSync, utimesSync, type Stats } from 'node:fs'
import { invalidArgument, unlessErrno } from '../../shared/base/errors.ts'
import { KEPT_ATTRIBUTE } from '../../shared/tar/parser.ts'
import { attributeNames, getAttribute, setAttribute, setTimes } from './syscalls.ts'

export interface Owner {
  readonly uid: number
  readonly gid: number
}

export interface AttributeOptions {
  /** Maps the owner of the source to the owner of the copy. By default they are the same. */
  readonly owner?: (source: Owner) => Owner
  /** Maps the `st_mode` of the source to the permissions of the copy. By default they are the same. */
  readonly mode?: (source: number) => number
}

/** Options that make GNU tar extract the attributes of `KEPT_ATTRIBUTE`. */
export const TAR_ATTRIBUTE_OPTIONS = [
  '--xattrs',
  ...['security.capability', 'user.*', 'system.posix_acl_*'].map((name) => `--xattrs-include=${name}`),
]

/** Layers keep ACLs. The archives of `docker cp` and `export` do not: nothing maps the user ids in an ACL. */
export const isAcl = (name: string): boolean => name.startsWith('system.posix_acl_')

/** Calls that change a file which is open for reading or writing. */
export const ON_FILE = { chown: fchownSync, chmod: fchmodSync, utimes: futimesSync }
/** The same calls for descriptors that were opened with OPEN_PATH. They go through /proc, which is slower. */
export const ON_PATH: typeof ON_FILE = {
  chown: (fd, uid, gid) => chownSync(`/proc/self/fd/${fd}`, uid, gid),
  chmod: (fd, mode) => chmodSync(`/proc/self/fd/${fd}`, mode),
  utimes: (fd, accessed, modified) => utimesSync(`/proc/self/fd/${fd}`, accessed, modified),
}

/** XFS allows hundreds of megabytes of attributes for one file. Real files have a few hundred bytes. */
const MAX_KEPT_BYTES = 512 << 10

/**
 * Returns the extended attributes of an open file that match `KEPT_ATTRIBUTE`. Names and values are byte strings.
 *
 * @throws invalid-argument `attributes-too-large`
 */
export function keptAttributes(fd: number): readonly (readonly [string, string])[] {
  const kept: [string, string][] = []
  let bytes = 0
  for (const name of attributeNames(fd).toSorted()) {
    const value = KEPT_ATTRIBUTE.test(name) ? getAttribute(fd, name) : undefined
    if (value === undefined) continue
    kept.push([name, value])
    bytes += value.length
    if (bytes > MAX_KEPT_BYTES)
      throw invalidArgument(
        'attributes-too-large',
        `a file has more than ${MAX_KEPT_BYTES} bytes of extended attributes`,
      )
  }
  return kept
}

/** Returns a unique id of an open file. Uses bigint, because overlayfs' inode numbers need all 64 bits. */
export function readIdentity(fd: number): string {
  const { dev, ino } = fstatSync(fd, { bigint: true })
  return `${dev}:${ino}`
}

/**
 * Copies the attributes of an open file to another one.
 *
 * @param to a regular file must be open for writing; for others, OPEN_PATH is enough
 * @param facts the result of `fstat` for `from`
 * @throws the system's error
 */
export function copyAttributes(from: number, to: number, facts: Stats, options: AttributeOptions = {}): void {
  const calls = facts.isFile() ? ON_FILE : ON_PATH
  const owner = options.owner?.({ uid: facts.uid, gid: facts.gid }) ?? facts
  calls.chown(to, owner.uid, owner.gid)
  if (!facts.isSymbolicLink()) {
    // After the owner: changing the owner clears the setuid bit and capabilities.
    calls.chmod(to, options.mode?.(facts.mode) ?? facts.mode & 0o7777)
    // The kernel refuses an ACL with an id that this user namespace lacks. Such a file keeps only its mode.
    for (const [name, value] of keptAttributes(from))
      unlessErrno(isAcl(name) ? ['EINVAL'] : [], () => setAttribute(to, name, value))
  }
  const { atimeNs, mtimeNs } = fstatSync(from, { bigint: true })
  setTimes(to, atimeNs, mtimeNs)
}
