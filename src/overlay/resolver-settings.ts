/** Combines the DNS settings of a container, the daemon and the host. */
import { readTextIfPresent } from '../shared/base/read-state.ts'
import type { DnsOptions } from './contract.ts'
import {
  isLoopback,
  parseResolvConf,
  resolvConfOfDefaultBridge,
  resolvConfOfHost,
  resolvConfWithResolver,
  upstreamsOf,
  type ResolvConf,
} from './dns/resolv-conf.ts'
import type { NetworkPlaneOptions } from './options.ts'
import type { SandboxRecord } from './plan/model.ts'

/** Containers cannot reach systemd-resolved at this address. They get its upstream servers from this file instead. */
const RESOLVED_STUB = '127.0.0.53'
const RESOLVED_UPSTREAMS = '/run/systemd/resolve/resolv.conf'

export class ResolverSettings {
  readonly #options: NetworkPlaneOptions

  constructor(options: NetworkPlaneOptions) {
    this.#options = options
  }

  resolvConfOf(record: SandboxRecord): string {
    const dns = this.#dnsOf(record.dns)
    const host = this.#hostResolver()
    if (record.netnsPath === '') return resolvConfOfHost(host, dns)
    if (record.resolver !== undefined) return resolvConfWithResolver(host, dns)
    return resolvConfOfDefaultBridge(this.#withoutStub(host), dns)
  }

  /**
   * Returns whether a container's name servers are all on the host's loopback, which only the built-in resolver
   * reaches.
   */
  needsForwarding(asked: DnsOptions): boolean {
    if (this.#dnsOf(asked).nameservers.length > 0) return false
    const host = this.#hostResolver()
    return host.nameservers.length > 0 && this.#withoutStub(host).nameservers.every(isLoopback)
  }

  upstreamsOf(asked: DnsOptions): readonly string[] {
    return upstreamsOf(this.#hostResolver(), this.#dnsOf(asked))
  }

  #withoutStub(host: ResolvConf): ResolvConf {
    return host.nameservers.join() === RESOLVED_STUB ? this.#hostResolver(RESOLVED_UPSTREAMS) : host
  }

  #hostResolver(path = this.#options.resolvConfPath ?? '/etc/resolv.conf'): ResolvConf {
    return parseResolvConf(readTextIfPresent(path) ?? '')
  }

  /** Returns the container's DNS settings, with the daemon's defaults for missing ones. */
  #dnsOf(asked: DnsOptions): DnsOptions {
    const either = (own: readonly string[], common: readonly string[] | undefined): readonly string[] =>
      own.length > 0 ? own : (common ?? [])
    return {
      nameservers: either(asked.nameservers, this.#options.dnsServers),
      search: either(asked.search, this.#options.dnsSearch),
      options: either(asked.options, this.#options.dnsOptions),
    }
  }
}
