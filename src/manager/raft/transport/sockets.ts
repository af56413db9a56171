/**
 * Connections between managers, with mutual TLS, or plain TCP if there are no credentials. Also checks the peer's
 * identity.
 */
import type { X509Certificate } from 'node:crypto'
import net from 'node:net'
import tls from 'node:tls'
import { identifyClient, identityMismatch, parseIdentity } from '../../../shared/peer/identity.ts'
import { Strangers, type StrangersComponents } from '../../../shared/peer/strangers.ts'
import { useSmallSegments } from '../../../shared/peer/tcp.ts'
import { connectTls, toSecureOptions } from '../../../shared/peer/tls.ts'
import type { Member, PeerPolicy, RaftCredentials, RefusedNodes } from '../contract.ts'

const PROTOCOL = 'essaim-raft/1'
/** Timeout for the TCP and TLS handshakes together. After it, the connection is tried again. */
export const CONNECT_TIMEOUT_MS = 1500

export type RaftSocket = net.Socket | tls.TLSSocket

/** Returns the host of `host:port`, `[v6]:port` or a bare host. */
export function hostOf(address: string): string {
  const bracketed = /^\[(.+)\](?::\d+)?$/.exec(address)
  if (bracketed?.[1] !== undefined) return bracketed[1]
  const parts = address.split(':')
  return parts.length === 2 && parts[0] !== undefined ? parts[0] : address
}

/** Returns why a certificate is refused, or undefined if it belongs to a manager of this cluster and to `nodeId`. */
export function refusalOf(certificate: tls.PeerCertificate, policy: PeerPolicy, nodeId: string): string | undefined {
  return identityMismatch(certificate, { ...policy, role: 'manager', nodeId })
}

/** Returns the peer's certificate. A destroyed socket has none. */
export function certificateOf(socket: RaftSocket): X509Certificate | undefined {
  return socket instanceof tls.TLSSocket && !socket.destroyed ? socket.getPeerX509Certificate() : undefined
}

/** Returns whether the peer was removed or demoted. Uses only its certificate, not its hello message. */
export function standingOf(socket: RaftSocket, { removed, demoted }: RefusedNodes): 'removed' | 'demoted' | undefined {
  const certificate = certificateOf(socket)
  const nodeId = certificate && parseIdentity(certificate.toLegacyObject())?.nodeId
  if (certificate === undefined || nodeId === undefined) return undefined
  if (removed.includes(nodeId)) return 'removed'
  return certificate.validFromDate.getTime() <= (demoted[nodeId] ?? -Infinity) ? 'demoted' : undefined
}

/**
 * Connects to a peer. Calls `onOpen` when the connection is ready. A failure is reported by the socket's `close` event.
 */
export function connectTo(
  peer: Member,
  credentials: RaftCredentials | undefined,
  policy: PeerPolicy,
  onOpen: (socket: RaftSocket) => void,
): RaftSocket {
  const target = { host: hostOf(peer.address), port: peer.raftPort }
  if (credentials === undefined) {
    const socket = net.connect({ ...target, noDelay: true }, () => onOpen(socket))
    return socket
  }
  const expected = { ...policy, role: 'manager', nodeId: peer.nodeId } as const
  const socket = connectTls({ ...target, ALPNProtocols: [PROTOCOL] }, credentials, expected)
  socket.once('secureConnect', () => onOpen(socket))
  return socket
}

export interface RaftListener {
  readonly port: number
  /** Marks a connection as identified, which lifts the limits for strangers. */
  known(socket: RaftSocket): void
  setCredentials(credentials: RaftCredentials): void
  close(): Promise<void>
}

/**
 * Limit of connections that have not yet sent a manager's certificate and a hello message. A cluster has up to a dozen
 * managers with two or three connections each.
 */
const MAX_PENDING = 128

export function listenOn(
  components: StrangersComponents,
  at: { readonly host: string; readonly port: number },
  credentials: RaftCredentials | undefined,
  onConnection: (socket: RaftSocket) => void,
  /** Called when a handshake fails: no certificate, an invalid one, or no TLS at all. */
  onRefused: (address: string, why: string) => void,
): Promise<RaftListener> {
  const secure =
    credentials === undefined
      ? undefined
      : tls.createServer(
          {
            ...toSecureOptions(credentials),
            requestCert: true,
            // Checked below. Otherwise Node.js would close the connection before its address could be logged.
            rejectUnauthorized: false,
            ALPNProtocols: [PROTOCOL],
            handshakeTimeout: CONNECT_TIMEOUT_MS,
          },
          (socket) => {
            const client = identifyClient(socket, {})
            if (client.kind === 'node') {
              onConnection(socket)
              return
            }
            onRefused(socket.remoteAddress ?? '', client.kind === 'refused' ? client.reason : 'no certificate')
            socket.on('error', () => undefined)
            socket.destroy()
          },
        )
  secure?.on('tlsClientError', (error: NodeJS.ErrnoException, socket) => {
    // A peer that disconnects during the handshake was not refused.
    if (error.code !== 'ECONNRESET') onRefused(socket.remoteAddress ?? '', error.message)
  })
  const server = secure ?? net.createServer({ noDelay: true }, onConnection)
  const strangers = new Strangers(components, { name: 'raft port', maxConnections: MAX_PENDING })
  server.on('connection', (socket: net.Socket) => strangers.add(socket))
  return new Promise((resolve, reject) => {
    server.once('error', reject)
    server.listen({ host: at.host, port: at.port }, () => {
      server.removeListener('error', reject)
      useSmallSegments(server)
      // If the listener fails later, peers can no longer reach this member and elect another leader. `close` still
      // closes it.
      server.on('error', () => undefined)
      const bound = server.address() as net.AddressInfo
      resolve({
        port: bound.port,
        known: (socket) => strangers.known(socket),
        setCredentials: (renewed) => secure?.setSecureContext(toSecureOptions(renewed)),
        close: () => {
          strangers.close()
          return new Promise((closed) => server.close(() => closed()))
        },
      })
    })
  })
}
