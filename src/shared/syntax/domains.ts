/** Domain names, as certificates contain them. */

const MAX_NAME_CHARACTERS = 253
const LABEL = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/
/** Reserved top-level domains (RFC 2606, 6762, 8375), and those that private networks commonly use. */
const PRIVATE_SUFFIX = /\.(localhost|local|localdomain|test|example|invalid|internal|arpa|lan|home|corp)$/

export const isWildcard = (domain: string): boolean => domain.startsWith('*.')

/** Returns `example.org` for `*.example.org`, and other names unchanged. */
export const withoutWildcard = (domain: string): string => (isWildcard(domain) ? domain.slice(2) : domain)

/** Returns the only wildcard that covers the name (RFC 6125, 6.4.3): `*.example.org` for `app.example.org`. */
export const wildcardOf = (domain: string): string => domain.replace(/^[^.]*/, '*')

/** Returns true for a host name or a wildcard in lower case, and false for an IP address. */
export function isDomain(text: string): boolean {
  const labels = withoutWildcard(text).split('.')
  return text.length <= MAX_NAME_CHARACTERS && labels.every((label) => LABEL.test(label)) && !/(^|\.)\d+$/.test(text)
}

/** Returns false for names for which no public authority issues certificates. */
export const isPublic = (domain: string): boolean =>
  withoutWildcard(domain).includes('.') && !PRIVATE_SUFFIX.test(domain)
