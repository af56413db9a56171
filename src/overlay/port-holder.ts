/**
 * Keeps sockets open for the host ports that the rules translate. A port that another program uses is then reported as
 * an error, and no other program can take the plane's ports. No data arrives at these sockets, because the rules
 * redirect the packets before. Only the sockets for IPv6 clients receive data (ipv6-relay.ts).
 */
import type { OpenedSocket } from './model/steps.ts'
import { conflict, EssaimError, hasClass, invalidArgument } from '../shared/base/errors.ts'
import type { Ipv6Relay } from './ipv6-relay.ts'
import type { Kernel } from './linux/kernel.ts'
import type { HostPortBinding, PortProtocol } from './contract.ts'

const WILDCARD = '0.0.0.0'
const WILDCARD6 = '::'
/** Maximum number of ports to try when the kernel chooses a port that must be free for both IPv4 and IPv6. */
const BOTH_TRIES = 10

interface Held {
  readonly protocol: PortProtocol
  readonly address: string
  readonly port: number
  readonly fd: number
  /** Whether the socket was opened only to relay IPv6 clients. It is closed when the port is requested explicitly. */
  readonly relayOnly: boolean
}

const orWildcard = (address: string): string => (address === '' ? WILDCARD : address)
const clashesWith = (held: Held, address: string): boolean =>
  held.address.includes(':') === address.includes(':') &&
  (held.address === address || [held.address, address].some((each) => each === WILDCARD || each === WILDCARD6))

export class PortHolder {
  readonly #kernel: Kernel
  readonly #relay: Ipv6Relay
  /** The sockets by their port's number. A service can publish thousands of ports. */
  readonly #held = new Map<number, readonly Held[]>()

  constructor(kernel: Kernel, relay: Ipv6Relay) {
    this.#kernel = kernel
    this.#relay = relay
  }

  /**
   * Opens sockets for all ports, or for none if one fails.
   *
   * @param withIpv6 whether bindings for all addresses are opened for IPv6, too
   * @returns the bindings with the chosen ports
   * @throws invalid-argument `port-invalid`
   * @throws conflict `port-allocated`
   * @throws the result of `bindError` if a socket cannot be bound
   */
  async hold(bindings: readonly HostPortBinding[], withIpv6 = false): Promise<readonly HostPortBinding[]> {
    const done: HostPortBinding[] = []
    try {
      for (const binding of bindings) {
        if (binding.routed) done.push(binding)
        else if (withIpv6 && binding.hostAddress === '') done.push(...(await this.#holdBoth(binding)))
        else {
          const one = await this.#holdOne(binding)
          done.push(one)
          if (one.protocol !== 'sctp' && one.hostAddress === '') await this.#openRelay(one.protocol, one.hostPort)
        }
      }
    } catch (thrown) {
      await this.release(done)
      throw thrown
    }
    return done
  }

  /** Returns the bindings, plus a copy with the address `::` for each binding whose IPv6 clients the relay serves. */
  withRelayed(bindings: readonly HostPortBinding[]): readonly HostPortBinding[] {
    const relayed = bindings.filter(
      ({ hostAddress, protocol, hostPort }) =>
        hostAddress === '' && this.#listHeld(protocol, hostPort).some(({ relayOnly }) => relayOnly),
    )
    return [...bindings, ...relayed.map((binding) => ({ ...binding, hostAddress: WILDCARD6 }))]
  }

  /** Closes the sockets of these bindings. Ignores ports that are not held. */
  async release(bindings: readonly HostPortBinding[]): Promise<void> {
    for (const binding of bindings) {
      const address = orWildcard(binding.hostAddress)
      const held = this.#listHeld(binding.protocol, binding.hostPort).find(
        (entry) => !entry.relayOnly && entry.address === address,
      )
      if (held === undefined) continue
      await this.#close(held)
      // Also close the additional socket for IPv6 clients.
      const relaySocket = this.#listHeld(binding.protocol, binding.hostPort).find(({ relayOnly }) => relayOnly)
      if (address === WILDCARD && relaySocket !== undefined) await this.#close(relaySocket)
    }
  }

  #listHeld(protocol: PortProtocol, port: number): readonly Held[] {
    return this.#held.get(port)?.filter((held) => held.protocol === protocol) ?? []
  }

  #remember(held: Held): void {
    this.#held.set(held.port, [...(this.#held.get(held.port) ?? []), held])
  }

  async #close(held: Held): Promise<void> {
    const others = this.#held.get(held.port)?.filter((each) => each !== held) ?? []
    if (others.length > 0) this.#held.set(held.port, others)
    else this.#held.delete(held.port)
    if (!this.#relay.end(held.fd)) await this.#kernel.run([{ do: 'socket.close', fd: held.fd }])
  }

  /**
   * Opens a socket for IPv6 clients of a container without IPv6. Ignores errors, for example when another program uses
   * the port. Clients then try IPv4 themselves.
   */
  async #openRelay(protocol: 'tcp' | 'udp', port: number): Promise<void> {
    try {
      const [result] = await this.#kernel.run([{ do: 'socket.open', ns: '', protocol, address: WILDCARD6, port }])
      const { fd } = result as OpenedSocket
      this.#remember({ protocol, address: WILDCARD6, port, fd, relayOnly: true })
      this.#relay.serve(fd, { protocol, hostAddress: WILDCARD6, hostPort: port })
    } catch (thrown) {
      if (!(thrown instanceof EssaimError)) throw thrown
    }
  }

  /** Opens the same port for IPv4 and IPv6. Tries the next port when it is in use for IPv6. */
  async #holdBoth(binding: HostPortBinding): Promise<readonly HostPortBinding[]> {
    const last = binding.hostPortEnd ?? binding.hostPort
    for (let tries = BOTH_TRIES, from = binding.hostPort; ; tries -= 1) {
      const first = await this.#holdOne({ ...binding, hostPort: from })
      try {
        return [first, await this.#holdOne({ ...first, hostAddress: WILDCARD6 })]
      } catch (thrown) {
        await this.release([first])
        const isLast = binding.hostPort === 0 ? tries === 1 : first.hostPort >= last
        if (isLast || !hasClass(thrown, 'conflict')) throw thrown
        from = binding.hostPort === 0 ? 0 : first.hostPort + 1
      }
    }
  }

  async #holdOne(binding: HostPortBinding): Promise<HostPortBinding> {
    const address = orWildcard(binding.hostAddress)
    const last = binding.hostPortEnd ?? binding.hostPort
    if (binding.hostPort < 0 || last > 65_535 || last < binding.hostPort) {
      throw invalidArgument('port-invalid', `invalid port range ${binding.hostPort}-${last}`)
    }
    for (let port = binding.hostPort; ; port += 1) {
      try {
        const opened = await this.#open(binding.protocol, address, port)
        const { hostPortEnd: _, ...rest } = binding
        return { ...rest, hostPort: opened.port }
      } catch (thrown) {
        if (port >= last || !hasClass(thrown, 'conflict')) throw thrown
      }
    }
  }

  async #open(protocol: PortProtocol, address: string, port: number): Promise<OpenedSocket> {
    const clashes = this.#listHeld(protocol, port).filter((held) => clashesWith(held, address))
    if (clashes.some((held) => !held.relayOnly)) {
      throw conflict('port-allocated', `Bind for ${address}:${port} failed: port is already allocated`, {
        facts: { address, port, protocol },
      })
    }
    for (const held of clashes) await this.#close(held)
    try {
      const [result] = await this.#kernel.run([{ do: 'socket.open', ns: '', protocol, address, port }])
      const opened = result as OpenedSocket
      this.#remember({ protocol, address, port: opened.port, fd: opened.fd, relayOnly: false })
      if (protocol !== 'sctp' && address.includes(':'))
        this.#relay.serve(opened.fd, { protocol, hostAddress: address, hostPort: opened.port })
      return opened
    } catch (thrown) {
      throw bindError(thrown, protocol, address, port)
    }
  }
}

function bindError(thrown: unknown, protocol: PortProtocol, address: string, port: number): unknown {
  if (!(thrown instanceof EssaimError)) return thrown
  const facts = { address, port, protocol }
  const where = `failed to bind host port for ${address}:${port}/${protocol}`
  switch (thrown.facts.errno) {
    case 'EADDRINUSE':
      return conflict('port-taken', `${where}: address already in use`, { facts, cause: thrown })
    case 'EADDRNOTAVAIL':
      return invalidArgument('address-not-local', `${where}: cannot assign requested address`, { facts, cause: thrown })
    case 'EPROTONOSUPPORT':
    case 'ESOCKTNOSUPPORT':
      return invalidArgument('protocol-missing', `${where}: this kernel has no ${protocol.toUpperCase()}`, {
        facts,
        cause: thrown,
      })
    default:
      return thrown
  }
}
