/**
 * Resolves the host names in addresses such as `http://sso:9091/check`. Traefik asks the DNS of its networks. The proxy
 * is not on the user's networks, so it compares names.
 */
import type { Labels } from './label-tree.ts'

/** A service or a container, or the imported configuration (`file`). */
export interface StackMember {
  readonly kind: 'service' | 'container' | 'file'
  readonly name: string
  /** Its stack or Compose project, or ''. */
  readonly stack: string
  /** Its name in the stack's file: `sso` for the service `shop_sso`. '' without a stack. */
  readonly shortName: string
}

export function toServiceMember(name: string, stack: string): StackMember {
  const shortName = stack !== '' && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : ''
  return { kind: 'service', name, stack, shortName }
}

export const isSameStack = (a: StackMember, b: StackMember): boolean =>
  a.stack !== '' && a.stack === b.stack && a.kind === b.kind

/**
 * Returns the members that `from` means by a host name. A short name means a member of its own stack, and never one of
 * another stack, which may let everybody in. Only the imported configuration has no stack, and may mean any.
 */
export function membersNamed<T extends StackMember>(host: string, from: StackMember, all: readonly T[]): readonly T[] {
  const serviceName = host.replace(/^tasks\./, '')
  const byShortName = all.filter(({ shortName }) => shortName.toLowerCase() === serviceName)
  const own = byShortName.filter((member) => isSameStack(from, member))
  if (own.length > 0) return own
  const byFullName = all.filter(({ name }) => name.toLowerCase() === serviceName)
  return byFullName.length > 0 || from.kind !== 'file' ? byFullName : byShortName
}

/** Returns the host names of the login services that the labels name. */
export function loginHosts(labels: Labels): readonly string[] {
  const addresses = Object.entries(labels).filter(([key]) =>
    /^traefik\..*\.(forwardauth|auth\.forward)\.address$/i.test(key),
  )
  return [...new Set(addresses.flatMap(([, address]) => URL.parse(address.trim())?.hostname || []))]
}

/**
 * Returns the login services that the proxy must reach although they may have no labels. Labels can ask this only for
 * their own stack, because it restarts the tasks of a service and opens them to the proxy.
 */
export function loginMembers<T extends StackMember>(
  hosts: readonly string[],
  from: StackMember,
  all: readonly T[],
): T[] {
  const members = hosts.flatMap((host) => membersNamed(host, from, all))
  return members.filter((member) => from.kind === 'file' || isSameStack(from, member))
}
