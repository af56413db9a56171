/**
 * Finds out whether another machine runs as this node, as happens after a disk is copied. That machine is the "twin".
 *
 * To itself, a copied machine looks like a machine that got a new address. The difference is that the original still
 * responds at the old address, with a certificate for the same node. The TLS handshake alone shows this. So the search
 * needs no private key, and also works on a locked manager.
 */
import { randomUUID } from 'node:crypto'
import { connectTls } from './tls.ts'

/** Timeout for the TCP connection. It delays the start of a node whose address has really changed. */
const CONNECT_TIMEOUT_MS = 4_000
/** A machine that has accepted the connection may only be busy. Taking it for absent would let its copy replace it. */
const HANDSHAKE_TIMEOUT_MS = 20_000

export interface TwinQuery {
  readonly host: string
  readonly nodeId: string
  readonly rootCaPem: string
}

export class TwinSearch {
  readonly #port: number
  /** Random server names of the running searches that have not reached this process. */
  readonly #underWay = new Set<string>()

  /** @param port the port on which nodes serve each other */
  constructor(port: number) {
    this.#port = port
  }

  /**
   * Call this for each handshake on this node's own port. A router may forward the old address to this machine. The
   * search then reaches this process, which must not count as its own twin.
   */
  heard(serverName: string): void {
    this.#underWay.delete(serverName)
  }

  /** Resolves with true if another process at the host proves that it is the node. Never rejects. */
  async finds({ host, nodeId, rootCaPem }: TwinQuery): Promise<boolean> {
    const servername = randomUUID()
    this.#underWay.add(servername)
    const isNode = await new Promise<boolean>((resolve) => {
      const onlyRoot = { ca: rootCaPem, certificate: '', privateKey: '' }
      const socket = connectTls({ host, port: this.#port, servername }, onlyRoot, { nodeId })
      const finish = (found: boolean): void => {
        clearTimeout(limit)
        resolve(found)
        socket.destroy()
      }
      let limit = setTimeout(finish, CONNECT_TIMEOUT_MS, false).unref()
      socket.once('connect', () => {
        clearTimeout(limit)
        limit = setTimeout(finish, HANDSHAKE_TIMEOUT_MS, false).unref()
      })
      socket.on('error', () => finish(false))
      socket.once('secureConnect', () => finish(true))
    })
    return this.#underWay.delete(servername) && isNode
  }
}
