/** Parses and creates resolver configurations for the host and containers (resolv.conf(5)). Pure. */
import type { DnsOptions } from '../contract.ts'

export interface ResolvConf {
  readonly nameservers: readonly string[]
  readonly search: readonly string[]
  readonly options: readonly string[]
}

/** Docker's default when the host has no resolver that containers can reach. */
const FALLBACK_NAMESERVERS = ['8.8.8.8', '8.8.4.4'] as const

export function parseResolvConf(text: string): ResolvConf {
  const nameservers: string[] = []
  let search: readonly string[] = []
  const options: string[] = []
  for (const line of text.split('\n')) {
    const [word, ...rest] = line
      .replace(/[#;].*$/, '')
      .trim()
      .split(/\s+/)
    const [first] = rest
    if (word === 'nameserver' && first !== undefined) nameservers.push(first)
    if (word === 'search' || word === 'domain') search = rest
    if (word === 'options') options.push(...rest)
  }
  return { nameservers, search, options }
}

export const isLoopback = (address: string): boolean => address.startsWith('127.') || address === '::1'

/** Returns the search domains. A search list of `.` means none. */
const searchOf = (host: ResolvConf, asked: DnsOptions): readonly string[] =>
  asked.search.length > 0 ? asked.search.filter((domain) => domain !== '.') : host.search

function render(conf: ResolvConf): string {
  const lines = conf.nameservers.map((address) => `nameserver ${address}`)
  if (conf.search.length > 0) lines.push(`search ${conf.search.join(' ')}`)
  if (conf.options.length > 0) lines.push(`options ${conf.options.join(' ')}`)
  return `${lines.join('\n')}\n`
}

/**
 * Returns the configuration for containers on the default bridge or without a network: the host's resolvers, except
 * those on its loopback.
 */
export function resolvConfOfDefaultBridge(host: ResolvConf, asked: DnsOptions): string {
  const reachable = host.nameservers.filter((address) => !isLoopback(address))
  const nameservers =
    asked.nameservers.length > 0 ? asked.nameservers : reachable.length > 0 ? reachable : FALLBACK_NAMESERVERS
  return render({
    nameservers,
    search: searchOf(host, asked),
    options: asked.options.length > 0 ? asked.options : host.options,
  })
}

/**
 * Returns the configuration for containers with the built-in resolver. `ndots:0` makes programs ask first for a
 * service's plain name.
 */
export function resolvConfWithResolver(host: ResolvConf, asked: DnsOptions): string {
  const options = asked.options.length > 0 ? asked.options : host.options
  const withDots = options.some((option) => option.startsWith('ndots:')) ? options : [...options, 'ndots:0']
  return render({ nameservers: ['127.0.0.11'], search: searchOf(host, asked), options: withDots })
}

/** Returns the configuration for containers in the host's network namespace. */
export function resolvConfOfHost(host: ResolvConf, asked: DnsOptions): string {
  return render({
    nameservers: asked.nameservers.length > 0 ? asked.nameservers : host.nameservers,
    search: searchOf(host, asked),
    options: asked.options.length > 0 ? asked.options : host.options,
  })
}

/** Returns the servers to which the built-in resolver forwards unknown names. */
export function upstreamsOf(host: ResolvConf, asked: DnsOptions): readonly string[] {
  if (asked.nameservers.length > 0) return asked.nameservers
  return host.nameservers.length > 0 ? host.nameservers : FALLBACK_NAMESERVERS
}
