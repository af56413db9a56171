/**
 * Chooses the addresses on which a node listens, which it advertises, and from which it sends overlay traffic. Rules
 * and messages are Docker's. Pure: the caller reads the interfaces, in essaimd's own network namespace.
 */
import { isIP } from 'node:net'
import { DEFAULT_CONTROL_PORT } from '../../shared/base/cluster-defaults.ts'
import { failedPrecondition, invalidArgument, type EssaimError } from '../../shared/base/errors.ts'
import { joinHostPort } from '../../shared/base/host-port.ts'

export interface InterfaceAddress {
  readonly interfaceName: string
  readonly address: string
  readonly family: 4 | 6
  readonly loopback: boolean
  /** True for a bridge that an engine created for containers. Other machines cannot reach it. */
  readonly ofContainers: boolean
}

export interface AddressFlags {
  readonly listenAddr: string
  readonly advertiseAddr: string
  readonly dataPathAddr: string
  /** The value of `--swarm-default-advertise-addr`. */
  readonly defaultAdvertiseAddr: string
  /**
   * The local address from which this node reaches the manager it joins. Used if no other setting chooses an address.
   */
  readonly towards?: string
}

export interface NodeAddresses {
  readonly listen: { readonly host: string; readonly port: number }
  readonly advertise: { readonly host: string; readonly port: number }
  readonly dataPath: string
}

/**
 * @throws invalid-argument if an address is malformed or ambiguous
 * @throws failed-precondition `no-address` if the machine has no address
 */
export function resolveAddresses(request: AddressFlags, interfaces: readonly InterfaceAddress[]): NodeAddresses {
  const listen = resolveListen(request.listenAddr, interfaces)
  const advertise = resolveAdvertise(request, listen, interfaces)
  const dataPath = request.dataPathAddr === '' ? advertise.host : resolveDataPath(request.dataPathAddr, interfaces)
  return { listen, advertise, dataPath }
}

/**
 * Refuses a request to create or join a cluster without a listen address, as dockerd does.
 *
 * @throws invalid-argument `bad-listen-address`
 */
export function requireListenAddress({ listenAddr }: AskedAddresses): void {
  if (listenAddr === '')
    throw invalidArgument('bad-listen-address', 'invalid ListenAddr "": invalid empty address (usual: 0.0.0.0:2377)')
}

/** The addresses that the user set when the node joined. '' if not set. */
export type AskedAddresses = Pick<AddressFlags, 'listenAddr' | 'advertiseAddr' | 'dataPathAddr'>

export function askedOf({ listenAddr, advertiseAddr, dataPathAddr }: AskedAddresses): AskedAddresses {
  return { listenAddr, advertiseAddr, dataPathAddr }
}

/**
 * Returns the addresses of a node that starts again. Keeps the old ones while the machine has them all. Otherwise
 * chooses again, but keeps any address that the user gave as an IP address and not as an interface name. If none can be
 * chosen, returns the old ones.
 */
export function addressesNow(
  before: NodeAddresses,
  request: AddressFlags,
  interfaces: readonly InterfaceAddress[],
): NodeAddresses {
  if (hasAllAddresses(before, interfaces)) return before
  // eslint-disable-next-line essaim/no-discarded-errors -- the next round resolves them again
  try {
    return resolveAddresses(request, interfaces)
  } catch {
    return before
  }
}

/** Returns whether the machine still has all addresses of the node. */
export function hasAllAddresses(
  { listen, advertise, dataPath }: NodeAddresses,
  interfaces: readonly InterfaceAddress[],
): boolean {
  const here = new Set(interfaces.map(({ address }) => address))
  return [listen.host, advertise.host, dataPath].every((host) => isUnspecified(host) || here.has(host))
}

/**
 * Returns the flags that replace the advertised address, and keep everything else.
 * @param successor the new address; '' if only the user knows it
 */
export function formatMovedFlags({ listen, advertise, dataPath }: NodeAddresses, successor: string): string {
  const host = successor || 'ADDRESS'
  const advertised = advertise.port === listen.port ? host : joinHostPort({ host, port: advertise.port })
  const listening = joinHostPort({ ...listen, host: listen.host === advertise.host ? host : listen.host })
  return [
    `--advertise-addr ${advertised}`,
    ...(listening === `0.0.0.0:${DEFAULT_CONTROL_PORT}` ? [] : [`--listen-addr ${listening}`]),
    ...(dataPath === advertise.host ? [] : [`--data-path-addr ${dataPath}`]),
  ].join(' ')
}

function resolveListen(text: string, interfaces: readonly InterfaceAddress[]): NodeAddresses['listen'] {
  const { host, port } = splitAddress(text === '' ? '0.0.0.0' : text, DEFAULT_CONTROL_PORT, 'ListenAddr')
  if (isIP(host) !== 0) return { host, port }
  const address = interfaceAddress(host, interfaces)
  if (address === undefined) {
    throw invalidArgument(
      'bad-listen-address',
      'listen address must be an IP address or network interface (with optional port number)',
    )
  }
  return { host: address, port }
}

function resolveAdvertise(
  request: AddressFlags,
  listen: NodeAddresses['listen'],
  interfaces: readonly InterfaceAddress[],
): NodeAddresses['advertise'] {
  if (request.advertiseAddr !== '') return explicitAdvertise(request.advertiseAddr, listen.port, interfaces)
  if (request.defaultAdvertiseAddr !== '')
    return defaultAdvertise(request.defaultAdvertiseAddr, listen.port, interfaces)
  if (!isUnspecified(listen.host)) return listen
  if (request.towards !== undefined) return { host: request.towards, port: listen.port }
  return { host: systemAddress(interfaces), port: listen.port }
}

function explicitAdvertise(
  text: string,
  port: number,
  interfaces: readonly InterfaceAddress[],
): NodeAddresses['advertise'] {
  const split = splitAddress(text, port, 'AdvertiseAddr')
  const address = isIP(split.host) === 0 ? interfaceAddress(split.host, interfaces) : split.host
  if (address === undefined || isUnspecified(address)) {
    throw invalidArgument(
      'bad-advertise-address',
      'advertise address must be a non-zero IP address or network interface (with optional port number)',
    )
  }
  return { host: address, port: split.port }
}

function defaultAdvertise(
  text: string,
  port: number,
  interfaces: readonly InterfaceAddress[],
): NodeAddresses['advertise'] {
  const address = isIP(text) === 0 ? interfaceAddress(text, interfaces) : text
  if (address === undefined || isUnspecified(address)) {
    throw invalidArgument(
      'bad-default-advertise-address',
      'default advertise address must be a non-zero IP address or network interface (without a port number)',
    )
  }
  return { host: address, port }
}

function resolveDataPath(text: string, interfaces: readonly InterfaceAddress[]): string {
  const address = isIP(text) === 0 ? interfaceAddress(text, interfaces) : text
  if (address === undefined || isUnspecified(address)) {
    throw invalidArgument(
      'bad-data-path-address',
      'data path address must be a non-zero IP address or network interface (without a port number)',
    )
  }
  return address
}

/**
 * Returns the interface's only IPv4 address, or else its only IPv6 address. Undefined if there is no such interface.
 */
function interfaceAddress(name: string, interfaces: readonly InterfaceAddress[]): string | undefined {
  const own = interfaces.filter((each) => each.interfaceName === name)
  if (own.length === 0) return undefined
  for (const family of [4, 6] as const) {
    const [first, second] = own.filter((each) => each.family === family && !isLinkLocal(each.address))
    if (first && second) {
      throw invalidArgument(
        'interface-ambiguous',
        `interface ${name} has more than one IPv${String(family)} address (${first.address} and ${second.address})`,
      )
    }
    if (first) return first.address
  }
  throw invalidArgument('interface-without-address', `interface ${name} has no usable IPv4 or IPv6 addresses`)
}

/** Returns the only address at which other machines can reach this one. */
function systemAddress(interfaces: readonly InterfaceAddress[]): string {
  const usable = interfaces.filter((each) => !each.loopback && !each.ofContainers && !isLinkLocal(each.address))
  for (const family of [4, 6] as const) {
    const [first, second] = usable.filter((each) => each.family === family)
    if (first && second) throw severalAddresses(first, second)
    if (first) return first.address
  }
  throw failedPrecondition('no-address', "could not find the system's IP address - specify one with --advertise-addr", {
    facts: { status: 500 },
  })
}

function severalAddresses(first: InterfaceAddress, second: InterfaceAddress): EssaimError {
  const where =
    first.interfaceName === second.interfaceName
      ? `on interface ${first.interfaceName} (${first.address} and ${second.address})`
      : `on different interfaces (${first.address} on ${first.interfaceName} and ${second.address} on ${second.interfaceName})`
  return invalidArgument(
    'several-addresses',
    `could not choose an IP address to advertise since this system has multiple addresses ${where} - specify one with --advertise-addr`,
  )
}

export function isUnspecified(host: string): boolean {
  return host === '0.0.0.0' || host === '::'
}

function isLinkLocal(address: string): boolean {
  return address.startsWith('169.254.') || address.toLowerCase().startsWith('fe80:')
}

/**
 * Splits `host`, `host:port`, `[v6]:port` or `v6`. The host may also be the name of an interface.
 *
 * @throws invalid-argument `bad-address` if the host or port is malformed
 */
export function splitAddress(
  text: string,
  defaultPort: number,
  field: string,
): { readonly host: string; readonly port: number } {
  if (isIP(text) === 6) return { host: text, port: defaultPort }
  const match = /^(?:\[([0-9a-fA-F:.%]+)\]|([^:[\]\s]+))(?::(\d{1,5}))?$/.exec(text)
  const host = match?.[1] ?? match?.[2]
  if (host === undefined)
    throw invalidArgument(
      'bad-address',
      `invalid ${field} "${text}": must specify a valid IP address or interface name`,
    )
  const port = match?.[3] === undefined ? defaultPort : Number(match[3])
  if (port < 1 || port > 65_535)
    throw invalidArgument('bad-address', `invalid ${field} "${text}": invalid port "${String(port)}"`)
  return { host, port }
}

/**
 * Parses the addresses of remote managers. They may contain host names.
 *
 * @throws invalid-argument `no-remote-address` if the list is empty
 */
export function remoteAddresses(texts: readonly string[]): readonly string[] {
  if (texts.length === 0) throw invalidArgument('no-remote-address', 'at least 1 RemoteAddr is required to join')
  return texts.map((text) => joinHostPort(splitAddress(text, DEFAULT_CONTROL_PORT, 'remoteAddr')))
}
