/**
 * Refuses requests from web pages to an API on TCP.
 *
 * A web page can make the browser send requests to any port that the user's machine reaches. If it sends them directly,
 * `Origin` names the page. If the page's own domain was changed to resolve to this machine (DNS rebinding), `Host`
 * names that domain. A page cannot change either header. Docker's clients send no `Origin`.
 */
import type { IncomingMessage } from 'node:http'
import { isIP } from 'node:net'
import { hostname } from 'node:os'
import { permissionDenied } from '../../shared/base/errors.ts'
import { readTextIfPresent } from '../../shared/base/read-state.ts'
import { DOWNLOAD_HEADER } from '../../runtime/registry/index.ts'

/** Domains in which nobody can register a name. Source: RFC 6761, RFC 6762, RFC 8375, and ICANN for `internal`. */
const LOCAL_DOMAIN = /\.(?:localhost|local|internal|home\.arpa)$/

/**
 * Throws if the browser says that a page of another origin caused the request. This also covers images and scripts,
 * which have no `Origin`, and a browser that has a client certificate. Source: W3C, Fetch Metadata Request Headers.
 *
 * @throws permission-denied `foreign-origin`
 */
export function refuseOtherSites({ headers }: IncomingMessage): void {
  const site = headers['sec-fetch-site']
  if (site === 'cross-site' || site === 'same-site')
    throw permissionDenied('foreign-origin', `requests from web pages are refused (Sec-Fetch-Site: ${site})`)
}

/**
 * Throws if a web page sent the request, or if a Dockerfile or a registry made essaimd send it.
 *
 * @throws permission-denied `foreign-host`, `foreign-origin` or `own-download`
 */
export function refuseWebPages({ headers }: IncomingMessage): void {
  const { host, origin } = headers
  if (headers[DOWNLOAD_HEADER] !== undefined)
    throw permissionDenied('own-download', 'builds, imports and pulls cannot download from the Engine API')
  if (host !== undefined && !isOwnName(nameOf(host))) {
    throw permissionDenied('foreign-host', `the Host header "${host}" is not a name of this machine`, {
      hint: 'connect by IP address, add the name to /etc/hosts on this machine, or use --tlsverify',
    })
  }
  if (origin !== undefined && origin !== `http://${host ?? ''}` && origin !== `https://${host ?? ''}`)
    throw permissionDenied('foreign-origin', `requests from web pages are refused (Origin: ${origin})`)
}

/** Removes the port, the brackets of IPv6 and a final dot. */
function nameOf(host: string): string {
  return host
    .replace(/:\d*$/, '')
    .replace(/^\[(.*)\]$/, '$1')
    .replace(/\.$/, '')
    .toLowerCase()
}

/** Accepts names without a dot: they belong to the local network, and no web page has such a name. */
function isOwnName(name: string): boolean {
  return isIP(name) !== 0 || !name.includes('.') || LOCAL_DOMAIN.test(name) || namesOfMachine().has(name)
}

/** Returns the machine's names: its host name, also within its search domains, and the names in /etc/hosts. */
function namesOfMachine(): ReadonlySet<string> {
  const own = hostname()
  const domains = lines('/etc/resolv.conf').flatMap(([key, ...values]) =>
    key === 'search' || key === 'domain' ? values : [],
  )
  const known = lines('/etc/hosts').flatMap(([, ...names]) => names)
  return new Set([own, ...domains.map((domain) => `${own}.${domain}`), ...known].map((name) => name.toLowerCase()))
}

/** Returns the words of each line, without comments. Empty if the file cannot be read. */
function lines(file: string): readonly (readonly string[])[] {
  return (
    readTextIfPresent(file)
      ?.split('\n')
      .map((line) => line.replace(/#.*/, '').trim().split(/\s+/)) ?? []
  )
}
