/** Keeps the command of `--dns-provider` out of granted directories, because the leader runs it as root. */
import type { Grant } from '../../shared/access/index.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { pathsOverlap } from '../../shared/volumes/root-paths.ts'

/**
 * Checks that none of the grants lets a stack replace the command. Call this when either of them changes.
 * @throws failed-precondition `granted-command`
 */
export function requireSafeDnsCommand(dnsProvider: string | undefined, grants: readonly Grant[]): void {
  if (dnsProvider?.startsWith('/') !== true) return
  const writable = grants.filter(({ grant, value }) => grant === 'HostFolders' && !value.endsWith(':ro'))
  const conflicting = writable.find(({ value }) => pathsOverlap(value, dnsProvider))
  if (conflicting === undefined) return
  throw failedPrecondition(
    'granted-command',
    `a stack with the grant of ${conflicting.value} could replace ${dnsProvider}, which runs as root for --dns-provider; move that command to /usr/local/bin`,
  )
}
