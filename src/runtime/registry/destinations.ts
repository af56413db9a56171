/**
 * Decides which addresses pulls and downloads may reach. Registries, web servers and repositories can influence where
 * requests go: through redirects, token servers, submodules and host names. Clouds give a machine its credentials at
 * the link-local address 169.254.169.254, and many services trust every client on the loopback interface.
 */
import { lookup } from 'node:dns'
import { BlockList, isIP, type LookupFunction } from 'node:net'
import { hostname, networkInterfaces } from 'node:os'
import ipaddr from 'ipaddr.js'
import type { Dispatcher } from 'undici'
import { METADATA_RANGES } from '../../shared/base/cloud-metadata.ts'
import { permissionDenied } from '../../shared/base/errors.ts'

/**
 * Marks the requests of pulls and downloads. The Engine API and the metrics server refuse requests with this header, so
 * that a redirect cannot make the daemon call itself.
 */
export const DOWNLOAD_HEADER = 'essaim-download'

/** For every request of a pull or download. Some servers refuse requests without a User-Agent. */
export const DOWNLOAD_HEADERS = { [DOWNLOAD_HEADER]: '1', 'user-agent': 'essaim' } as const

const LINK_LOCAL = toBlockList(['fe80::/10', ...METADATA_RANGES.ip, ...METADATA_RANGES.ip6])

function toBlockList(ranges: readonly string[]): BlockList {
  const list = new BlockList()
  for (const range of ranges) {
    const [address = '', length] = range.split('/')
    const family = isIP(address) === 6 ? 'ipv6' : 'ipv4'
    if (length === undefined) list.addAddress(address, family)
    else list.addSubnet(address, Number(length), family)
  }
  return list
}

const LOOPBACK = new BlockList()
LOOPBACK.addSubnet('127.0.0.0', 8, 'ipv4')
// A connection to the unspecified address also leads to this machine.
LOOPBACK.addSubnet('0.0.0.0', 8, 'ipv4')
LOOPBACK.addSubnet('::', 127, 'ipv6')

/** Removes the brackets of an IPv6 address. */
export const bareHost = (host: string): string => host.replace(/^\[(.*)\]$/, '$1')

/** Returns false for host names. */
function isIn(list: BlockList, host: string): boolean {
  const family = isIP(bareHost(host))
  return family !== 0 && list.check(bareHost(host), family === 6 ? 'ipv6' : 'ipv4')
}

const isLoopback = (host: string): boolean => isIn(LOOPBACK, host) || /(^|\.)localhost\.?$/.test(host)

/** Returns true for private and reserved addresses, and for this machine's own. Returns false for host names. */
function isInner(host: string): boolean {
  if (isIP(bareHost(host)) === 0) return false
  const address = ipaddr.process(bareHost(host))
  const own = Object.values(networkInterfaces()).flatMap((list = []) => list.map((each) => each.address))
  return address.range() !== 'unicast' || own.includes(address.toString())
}

/** Returns whether the host plainly names this machine: a loopback address, `localhost` or the machine's host name. */
function namesThisMachine(host: string): boolean {
  return isLoopback(host) || host === hostname().toLowerCase()
}

/** Checks hosts before a connection, and their addresses when they are resolved. */
abstract class DestinationPolicy {
  /** Returns an error if `host` must not be reached at `address`. Before a name is resolved, `address` is that name. */
  protected abstract refusal(host: string, address: string): Error | undefined

  /** @throws permission-denied `link-local-address`, `loopback-address` */
  check(host: string): void {
    const refusal = this.refusal(host, host)
    if (refusal) throw refusal
  }

  readonly interceptor: Dispatcher.DispatcherComposeInterceptor = (dispatch) => (options, handler) => {
    const host = new URL(options.origin ?? '').hostname
    const refusal = this.refusal(host, host)
    if (refusal === undefined) return dispatch(options, handler)
    handler.onResponseError?.(null as never, refusal)
    return true
  }

  readonly lookup: LookupFunction = (host, options, callback) => {
    lookup(host, options, (error, found, family) => {
      const addresses = error ? [] : typeof found === 'string' ? [found] : found.map(({ address }) => address)
      const refusal = addresses.map((address) => this.refusal(host, address)).find((each) => each !== undefined)
      callback(refusal ?? error, found, family)
    })
  }
}

function linkLocalRefusal(host: string, address: string): Error | undefined {
  if (!isIn(LINK_LOCAL, address)) return undefined
  return permissionDenied('link-local-address', `refused to connect to ${host}: its address is link-local`)
}

/** Refuses link-local addresses, except the registry's own address. */
export class RegistryPolicy extends DestinationPolicy {
  readonly #registry: string

  constructor(registryHost: string) {
    super()
    this.#registry = registryHost
  }

  protected refusal(host: string, address: string): Error | undefined {
    return host === this.#registry ? undefined : linkLocalRefusal(host, address)
  }
}

/** Returns a resolver that gives `host` these addresses, and asks `others` about other names. */
export function pinned(host: string, addresses: readonly string[], others: LookupFunction): LookupFunction {
  const found = addresses.map((address) => ({ address, family: isIP(address) }))
  return (name, options, callback) => {
    if (name !== host) others(name, options, callback)
    else if (options.all) process.nextTick(callback, null, found)
    else process.nextTick(callback, null, found[0]?.address, found[0]?.family)
  }
}

/**
 * Whether a download may reach the loopback interface. `if-named` is for addresses that the user has given or allowed.
 * `never` is for addresses in a Dockerfile. `only-public` also refuses private networks, for a deployer's Dockerfile.
 */
type LoopbackRule = 'if-named' | 'never' | 'only-public'

/** As `only-public`, and refuses the public addresses of the cluster's nodes too. */
interface OutsideCluster {
  readonly nodeAddresses: readonly string[]
}

export type LoopbackAccess = LoopbackRule | OutsideCluster

const LOOPBACK_HINTS: Readonly<Record<LoopbackRule, string>> = {
  'if-named': 'to download from this machine, name it as localhost or 127.0.0.1',
  never: 'if you trust the Dockerfile, build with --network host',
  'only-public': 'download it with RUN, which has the network of a container',
}

/** Refuses link-local addresses. Allows loopback addresses only if the user has asked for this machine. */
export class DownloadPolicy extends DestinationPolicy {
  readonly #isLocal: boolean
  readonly #onlyPublic: boolean
  readonly #nodes: BlockList
  readonly #hint: string

  /** @param firstHost host in the address at which the download starts */
  constructor(firstHost: string, access: LoopbackAccess) {
    super()
    const loopback = typeof access === 'string' ? access : 'only-public'
    this.#nodes = toBlockList(typeof access === 'string' ? [] : access.nodeAddresses)
    this.#isLocal = loopback === 'if-named' && namesThisMachine(firstHost)
    this.#onlyPublic = loopback === 'only-public'
    this.#hint = LOOPBACK_HINTS[loopback]
  }

  protected refusal(host: string, address: string): Error | undefined {
    if (this.#onlyPublic && isInner(address))
      return permissionDenied('private-address', `refused to connect to ${host}: its address is not public`, {
        hint: this.#hint,
      })
    if (isIn(this.#nodes, address))
      return permissionDenied('private-address', `refused to connect to ${host}: it is a node of the cluster`, {
        hint: this.#hint,
      })
    // The name is checked too, because an HTTP proxy on this machine would resolve it.
    if (this.#isLocal || !isLoopback(address)) return linkLocalRefusal(host, address)
    return permissionDenied('loopback-address', `refused to connect to ${host}: it leads to this machine's loopback`, {
      hint: this.#hint,
    })
  }
}

/**
 * Refuses plain HTTP. A registry that is reached over verified HTTPS could otherwise name any service of this machine
 * as its token server.
 */
export const refusePlainHttp: Dispatcher.DispatcherComposeInterceptor = (dispatch) => (options, handler) => {
  const { protocol, origin } = new URL(options.origin ?? '')
  if (protocol === 'https:') return dispatch(options, handler)
  const refused = permissionDenied('not-encrypted', `the registry refers to ${origin}, which is not encrypted`)
  handler.onResponseError?.(null as never, refused)
  return true
}
