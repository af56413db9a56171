/**
 * Decides which links `docker cp` follows. The copy has root's privileges on files. With a symbolic link, a process in
 * a container could make the copy read or write files that the process itself may not. So outside the container's root
 * file system, a link must lead to a place where its owner can write.
 */
import { closeSync, constants, fstatSync, type Stats } from 'node:fs'
import { permissionDenied, systemErrorCode } from '../../shared/base/errors.ts'
import { replaced } from '../layers/target-directories.ts'
import { followLinks, readIdentity, openInRoot, RESOLVE_NO_SYMLINKS, toText, type Trail } from '../tree/index.ts'
import type { IdRanges } from '../userns/subordinate-ids.ts'

export interface LinkRules {
  /** Whether root in the container may ignore permissions (CAP_DAC_OVERRIDE). */
  readonly rootOverrides: boolean
}

const SEARCH = 1
const WRITE = 2

export class GuardedLinks {
  readonly #rootFd: number
  readonly #rules: LinkRules | undefined
  readonly #uids: IdRanges['uids'] | undefined

  /** @param rules undefined for a container that shares no files; all its links are followed */
  constructor(rootFd: number, rules: LinkRules | undefined, ids: IdRanges | undefined) {
    this.#rootFd = rootFd
    this.#rules = rules
    // A helper with the container's ids has the same root as the container.
    this.#uids = ids?.uids.first === 0 ? undefined : ids?.uids
  }

  /**
   * Opens a path like `openInRoot`.
   *
   * @param path a byte string
   * @throws permission-denied `link-refused`; conflict `replaced-meanwhile`; the system's error
   */
  open(path: string, flags: number): number {
    const bytes = Buffer.from(path, 'latin1')
    if (this.#rules === undefined) return openInRoot(this.#rootFd, bytes, flags)
    try {
      return openInRoot(this.#rootFd, bytes, flags, RESOLVE_NO_SYMLINKS)
    } catch (error) {
      if (systemErrorCode(error) !== 'ELOOP') throw error
    }
    const fd = openInRoot(this.#rootFd, bytes, flags)
    try {
      const trail = followLinks(this.#rootFd, path, (flags & constants.O_NOFOLLOW) === 0)
      if (trail.way.at(-1)?.identity !== readIdentity(fd)) throw replaced(path)
      if (!this.#allows(trail, fd)) throw refusal(path)
      return fd
    } catch (error) {
      closeSync(fd)
      throw error
    }
  }

  /**
   * Checks a link whose target is missing. Clients copy to the path in its text, which may be in any mount.
   *
   * @throws permission-denied `link-refused`
   */
  checkDangling(path: string, link: Stats): void {
    if (this.#rules === undefined) return
    if (![link, ...followLinks(this.#rootFd, path, true).links].every((each) => this.#isOfRoot(each)))
      throw refusal(path)
  }

  #allows({ links, way }: Trail, fd: number): boolean {
    const end = fstatSync(fd)
    const limited = links.filter((link) => !this.#isOfRoot(link))
    if (end.dev === way[0]?.stats.dev) return true
    return limited.every(
      (link) => this.#may(link, WRITE, end) && way.slice(0, -1).every(({ stats }) => this.#may(link, SEARCH, stats)),
    )
  }

  /** Returns whether the owner of a link has as many privileges as `docker cp`. */
  #isOfRoot({ uid }: Stats): boolean {
    return uid === 0 && (this.#uids !== undefined || this.#rules?.rootOverrides === true)
  }

  /** Returns whether the owner of a link has a permission. The owner of a file can give itself any. */
  #may(link: Stats, permission: number, { uid, gid, mode }: Stats): boolean {
    const uids = this.#uids
    const isRemappedRoot = link.uid === uids?.first && this.#rules?.rootOverrides === true
    if (uid === link.uid || (isRemappedRoot && uid >= uids.first && uid < uids.first + uids.count)) return true
    return (mode & (gid === link.gid ? permission << 3 : permission)) !== 0
  }
}

function refusal(path: string): Error {
  return permissionDenied('link-refused', `a link in ${toText(path)} may lead to files that its owner cannot change`, {
    hint: 'name the place itself instead of the link',
  })
}
