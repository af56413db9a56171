/**
 * Manages the two DNS sockets of each sandbox that has a DNS server. They are created in its namespace and served by
 * this process. A separate process keeps them open when this one ends.
 */
import type { Logger } from '../shared/base/logger.ts'
import type { SocketHolder } from './dns/holder.ts'
import type { DnsServer } from './dns/server.ts'
import type { Kernel } from './linux/kernel.ts'
import type { KernelStep, HeldSockets, OpenedSocket } from './model/steps.ts'
import type { SandboxRecord } from './plan/model.ts'
import { DNS_ADDRESS } from './rules/container.ts'

export interface ResolverSockets {
  readonly udp: OpenedSocket
  readonly tcp: OpenedSocket
}

export interface SandboxResolversOptions {
  readonly kernel: Kernel
  readonly dns: DnsServer
  readonly holder: SocketHolder
  readonly logger: Logger
}

export class SandboxResolvers {
  readonly #o: SandboxResolversOptions

  constructor(options: SandboxResolversOptions) {
    this.#o = options
  }

  /** Opens new sockets. The kernel chooses their ports. */
  async open(ns: string): Promise<ResolverSockets> {
    const open = (protocol: 'udp' | 'tcp'): KernelStep => ({
      do: 'socket.open',
      ns,
      protocol,
      address: DNS_ADDRESS,
      port: 0,
    })
    const [udp, tcp] = await this.#o.kernel.run([open('udp'), open('tcp')])
    return { udp: udp as OpenedSocket, tcp: tcp as OpenedSocket }
  }

  async serve(containerId: string, sockets: ResolverSockets): Promise<void> {
    const descriptors = { udp: sockets.udp.fd, tcp: sockets.tcp.fd }
    await this.#o.dns.attach(containerId, descriptors)
    await this.#o.holder.put({ name: containerId, ...descriptors })
  }

  /** Closes a container's sockets. An open socket would keep its namespace alive. */
  async stop(containerId: string): Promise<void> {
    this.#o.dns.detach(containerId)
    await this.#o.holder.drop(containerId)
  }

  /** Returns the sockets that an earlier process has left, by container. */
  held(): Promise<ReadonlyMap<string, HeldSockets>> {
    return this.#o.holder.adopt()
  }

  /**
   * Serves a sandbox of an earlier process. Uses its existing sockets, which may have waiting queries, or opens new
   * ones.
   *
   * @param save stores the sandbox's record
   */
  async resume(
    record: SandboxRecord,
    held: HeldSockets | undefined,
    save: (record: SandboxRecord) => void,
  ): Promise<void> {
    if (record.resolver === undefined || (held !== undefined && (await this.#serveHeld(record.containerId, held)))) {
      save(record)
      return
    }
    const opened = await this.open(record.netnsPath)
    // Store the ports first: the next process assumes that the kept sockets use the ports in the record.
    save({ ...record, resolver: { udpPort: opened.udp.port, tcpPort: opened.tcp.port } })
    await this.serve(record.containerId, opened)
  }

  /** Serves existing sockets. If that fails, it closes them and returns false. */
  async #serveHeld(containerId: string, held: HeldSockets): Promise<boolean> {
    try {
      await this.#o.dns.attach(containerId, held)
      return true
    } catch (error) {
      this.#o.logger.warn(
        { error, container: containerId },
        'cannot use the DNS sockets of an earlier daemon; creating new ones',
      )
      await this.#o.holder.drop(containerId)
      return false
    }
  }

  /** Closes sockets whose container was removed or has no DNS server. */
  async closeUnused(held: ReadonlyMap<string, HeldSockets>, isServed: (containerId: string) => boolean): Promise<void> {
    for (const { name, udp, tcp } of held.values()) {
      if (isServed(name)) continue
      await this.#o.kernel.run([
        { do: 'socket.close', fd: udp },
        { do: 'socket.close', fd: tcp },
      ])
      await this.#o.holder.drop(name)
    }
    await this.#o.holder.endIfEmpty()
  }
}
