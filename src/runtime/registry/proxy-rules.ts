/**
 * Chooses the proxy for a request by Go's rules, so that the settings of a dockerd mean the same here. Pure.
 *
 * Source: golang.org/x/net/http/httpproxy.
 */
import { isIP } from 'node:net'
import { domainToASCII } from 'node:url'
import ipaddr from 'ipaddr.js'
import { invalidArgument } from '../../shared/base/errors.ts'
import { bareHost } from './destinations.ts'

/**
 * Returns undefined for a direct connection.
 *
 * @throws invalid-argument `bad-proxy`
 */
export function findProxy(target: URL, environment: NodeJS.ProcessEnv): URL | undefined {
  const read = (name: string): string => environment[name] || environment[name.toLowerCase()] || ''
  const isSecure = target.protocol === 'https:'
  const variable = isSecure ? 'HTTPS_PROXY' : 'HTTP_PROXY'
  const setting = read(variable)
  const host = bareHost(target.hostname)
  if (setting === '' || isLoopback(host)) return undefined

  const port = target.port || (isSecure ? '443' : '80')
  const exceptions = read('NO_PROXY')
    .toLowerCase()
    .split(/[\s,]+/)
  if (exceptions.some((exception) => covers(exception, host, port))) return undefined

  const proxy = URL.parse(setting.includes('://') ? setting : `http://${setting}`)
  // The message leaves the value out, because it may have a password.
  if (proxy === null) throw invalidArgument('bad-proxy', `${variable} is not the address of a proxy`)
  return proxy
}

const isLoopback = (host: string): boolean =>
  host === 'localhost' || (isIP(host) > 0 && ipaddr.process(host).range() === 'loopback')

/** @param exception `*`, a subnet, or an address or a domain with an optional port */
function covers(exception: string, host: string, port: string): boolean {
  if (exception === '*') return true
  const address = isIP(host) > 0 ? ipaddr.process(host) : undefined
  if (ipaddr.isValidCIDR(exception)) {
    const subnet = ipaddr.parseCIDR(exception)
    return address?.kind() === subnet[0].kind() && address.match(subnet)
  }
  const [, name = exception, onlyPort = port] = /^(\[.*\]|[^:]*):(\d+)$/.exec(exception) ?? []
  if (onlyPort !== port) return false
  if (address === undefined) return coversDomain(name, host)
  return isIP(bareHost(name)) > 0 && ipaddr.process(bareHost(name)).toString() === address.toString()
}

/** A name that starts with `.` or `*.` covers only its subdomains. */
function coversDomain(name: string, host: string): boolean {
  const bare = name.replace(/^\*?\./, '')
  const domain = domainToASCII(bare)
  return domain !== '' && (host.endsWith(`.${domain}`) || (bare === name && host === domain))
}
