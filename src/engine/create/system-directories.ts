/** Refuses volumes in directories that the OCI runtime uses while it creates a container. */
import { closeSync, constants, readlinkSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { invalidArgument, systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import { OPEN_PATH, openInRoot, readLink, withRoot } from '../../runtime/tree/index.ts'

const SYSTEM_DIRECTORIES = /^(dev|dev\/pts|proc(\/.*)?)$/

/**
 * Refuses a volume at `/dev`, `/dev/pts` or in `/proc`, even if a link in the image leads there. An untrusted container
 * or image can put symbolic links into a volume, and older runtimes follow them. For example, if `/dev/null` is a link,
 * runc before 1.2.8 exposes files that it should hide (CVE-2025-31133, CVE-2025-52565, CVE-2025-52881).
 * @throws invalid-argument `volume-in-system-folder`
 */
export function refuseSystemDirectory(rootfs: string, destination: string): void {
  if (!SYSTEM_DIRECTORIES.test(resolveInRoot(rootfs, destination))) return
  throw invalidArgument(
    'volume-in-system-folder',
    `a volume cannot be mounted at ${destination}: this is a system directory of the container; ` +
      `choose another path, or remove VOLUME ${destination} from the image`,
  )
}

/** The kernel follows at most this many symbolic links in a path. */
const MAX_LINKS = 40

/**
 * Follows all links of a path. Returns the result relative to the root. Parts that do not exist stay unchanged.
 * Dangling links are followed too, because a link into `/proc` is dangling only until the runtime mounts `/proc`.
 */
export function resolveInRoot(root: string, path: string, linksLeft = MAX_LINKS): string {
  return withRoot(root, (rootFd) => {
    for (let existing = path; ; existing = dirname(existing)) {
      try {
        const place = openInRoot(rootFd, existing, OPEN_PATH)
        try {
          const found = relative(readlinkSync(`/proc/self/fd/${rootFd}`), readlinkSync(`/proc/self/fd/${place}`))
          return join(found, relative(existing, path))
        } finally {
          closeSync(place)
        }
      } catch (error) {
        if (systemErrorCode(error) !== 'ENOENT' || existing === '/') throw error
        const target = danglingTarget(rootFd, existing)
        if (target === undefined) continue
        if (linksLeft === 0) throw invalidArgument('bad-mount', `too many links at ${path}`)
        return resolveInRoot(root, join(target, relative(existing, path)), linksLeft - 1)
      }
    }
  })
}

/** Returns the target of a dangling link. Undefined if there is no link at the path. */
function danglingTarget(rootFd: number, path: string): string | undefined {
  const fd = unlessErrno(['ENOENT'], () => openInRoot(rootFd, path, OPEN_PATH | constants.O_NOFOLLOW))
  if (fd === undefined) return undefined
  try {
    const [root, own] = [rootFd, fd].map((each) => readlinkSync(`/proc/self/fd/${each}`)) as [string, string]
    const target = readLink(fd).toString()
    const parts = target.split('/').filter((part) => part !== '' && part !== '.')
    // Where `name/..` leads is unknown, because `name` may be a link to something that does not exist yet.
    if (parts.slice(parts.findIndex((part) => part !== '..')).includes('..'))
      throw invalidArgument('bad-mount', `a link in the image leads to ${target}, which cannot be checked`)
    return resolve('/', dirname(relative(root, own)), target)
  } finally {
    closeSync(fd)
  }
}
