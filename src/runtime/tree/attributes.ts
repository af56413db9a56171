/** Copies owner, permissions, times and extended attributes between open files. */
import { chmodSync, chownSync, fstatSync, type Stats } from 'node:fs'
import { attributeNames, getAttribute, setAttribute, setTimes } from './syscalls.ts'

export interface Owner {
  readonly uid: number
  readonly gid: number
}

export interface AttributeOptions {
  /** Maps the owner of the source to the owner of the copy. By default they are the same. */
  readonly owner?: (source: Owner) => Owner
  /** Permissions of the copy. By default those of the source. */
  readonly mode?: number
}

/**
 * Extended attributes that are copied, packed and unpacked. Others belong to the filesystem (`trusted.overlay.*`) or the host
 * (`security.selinux`).
 */
export const KEPT_ATTRIBUTE = /^(security\.capability$|user\.)/

/** Returns the names and values of those extended attributes of an open file that are kept, as byte strings. */
export function keptAttributes(fd: number): readonly (readonly [string, string])[] {
  return attributeNames(fd).toSorted().flatMap((name) => {
    const value = KEPT_ATTRIBUTE.test(name) ? getAttribute(fd, name) : undefined
    return value === undefined ? [] : [[name, value] as const]
  })
}

/** Returns a unique id of an open file. Uses bigint, because overlayfs' inode numbers need all 64 bits. */
export function identityOf(fd: number): string {
  const { dev, ino } = fstatSync(fd, { bigint: true })
  return `${dev}:${ino}`
}

/**
 * Copies the attributes of an open file to another one.
 *
 * @param facts the result of `fstat` for `from`
 * @throws the system's error
 */
export function copyAttributes(from: number, to: number, facts: Stats, options: AttributeOptions = {}): void {
  const target = `/proc/self/fd/${to}`
  const owner = options.owner?.({ uid: facts.uid, gid: facts.gid }) ?? facts
  chownSync(target, owner.uid, owner.gid)
  if (!facts.isSymbolicLink()) {
    // After the owner: changing the owner clears the setuid bit and capabilities.
    chmodSync(target, options.mode ?? facts.mode & 0o7777)
    for (const [name, value] of keptAttributes(from)) setAttribute(to, name, value)
  }
  const { atimeNs, mtimeNs } = fstatSync(from, { bigint: true })
  setTimes(to, atimeNs, mtimeNs)
}
