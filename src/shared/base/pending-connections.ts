/**
 * Limits the connections that are not authenticated yet. At the limit, the oldest connection of the address with the
 * most connections is closed. So a client that opens many connections and sends nothing only loses those connections,
 * and other clients can still complete their handshake.
 */
export interface PendingConnection {
  readonly remoteAddress?: string | undefined
  readonly remotePort?: number | undefined
  destroy(): unknown
  once(event: 'close', listener: () => void): unknown
}

export class PendingConnections<S extends PendingConnection> {
  readonly #most: number
  /** Connections by remote address and port, oldest first. */
  readonly #waiting = new Map<string, Map<number, S>>()
  #size = 0

  constructor(most: number) {
    this.#most = most
  }

  get size(): number {
    return this.#size
  }

  /**
   * Adds a connection until `known` is called for it or it closes. Returns the address whose oldest connection was
   * closed to make room, or undefined.
   */
  add(socket: S): string | undefined {
    const { address, port } = endOf(socket)
    const same = this.#waiting.get(address) ?? new Map<number, S>()
    this.#waiting.set(address, same)
    if (!same.has(port)) this.#size += 1
    same.set(port, socket)
    socket.once('close', () => {
      if (this.#waiting.get(address)?.get(port) === socket) this.#remove(address, port)
    })
    return this.#size > this.#most ? this.#makeRoom() : undefined
  }

  /**
   * Removes a connection that has authenticated itself. `socket` may be the TLS socket on top of the added TCP socket,
   * because both have the same remote address and port.
   */
  known(socket: Omit<PendingConnection, 'destroy' | 'once'>): void {
    const { address, port } = endOf(socket)
    this.#remove(address, port)
  }

  destroyAll(): void {
    for (const same of this.#waiting.values()) for (const socket of same.values()) socket.destroy()
  }

  #makeRoom(): string {
    let most: readonly [string, Map<number, S>] | undefined
    for (const each of this.#waiting) if (most === undefined || each[1].size > most[1].size) most = each
    if (most === undefined) throw new Error('no address has pending connections')
    const [address, same] = most
    const [oldest] = same
    if (oldest === undefined) throw new Error(`no pending connection from ${address}`)
    this.#remove(address, oldest[0])
    oldest[1].destroy()
    return address
  }

  #remove(address: string, port: number): void {
    const same = this.#waiting.get(address)
    if (same?.delete(port) !== true) return
    this.#size -= 1
    if (same.size === 0) this.#waiting.delete(address)
  }
}

function endOf({ remoteAddress, remotePort }: Omit<PendingConnection, 'destroy' | 'once'>): {
  readonly address: string
  readonly port: number
} {
  return { address: remoteAddress ?? '', port: remotePort ?? 0 }
}
