/** Serves the connections of the node port: authorises each call, and runs its handler. */
import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import type { Clock } from '../base/clock.ts'
import { EssaimError, hasClass, messageOf, notImplemented, unauthenticated } from '../base/errors.ts'
import { isBug, type Faults } from '../base/faults.ts'
import type { Logger } from '../base/logger.ts'
import { refusal } from './authorisation.ts'
import { findCall, parseRequest, type CallName, type StreamName } from './calls/index.ts'
import type { CallHandler, NodeCaller, PeerContext, StreamContext, StreamHandler } from './contract.ts'
import { CALL_PROTOCOL, encodeFrame, MAX_REPLY_BYTES, MAX_REQUEST_BYTES, readFrame, toWireError } from './frames.ts'
import { currentRole, type NodeIdentity, type Standing } from './identity.ts'
import { KEEP_ALIVE_MS } from './limits.ts'

/** Time for a client to send its request. */
const REQUEST_TIMEOUT_MS = 10_000
/**
 * Every node keeps this stream open, so checking it repeatedly would load the leader. It gives no access: each relayed
 * connection is authorised by itself.
 */
const NOT_RECHECKED: StreamName = 'relay.listen'

export interface PeerServerComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  /** @throws unavailable if it is not known */
  standing(nodeId: string): Promise<Standing>
}

export class PeerServer {
  readonly #components: PeerServerComponents
  readonly #calls = new Map<string, (request: unknown, context: PeerContext) => Promise<unknown>>()
  readonly #streams = new Map<string, (request: unknown, context: StreamContext) => Promise<void>>()
  readonly #identities = new WeakMap<Socket, NodeIdentity>()
  /** The calls that were admitted on each open connection. */
  readonly #admitted = new Map<Socket, Set<string>>()
  serveHttp = (socket: Socket): void => void socket.destroy()

  constructor(components: PeerServerComponents) {
    this.#components = components
  }

  onCall<Name extends CallName>(name: Name, handler: CallHandler<Name>): void {
    assert(!this.#calls.has(name), `${name} has a handler already`)
    this.#calls.set(name, (request, context) => handler(parseRequest(name, request), context))
  }

  onStream<Name extends StreamName>(name: Name, handler: StreamHandler<Name>): void {
    assert(!this.#streams.has(name), `${name} has a handler already`)
    this.#streams.set(name, (request, context) => handler(parseRequest(name, request), context))
  }

  serve(socket: TLSSocket, identity: NodeIdentity): void {
    this.#identities.set(socket, identity)
    // A relayed connection inherits the setting of its tunnel. `accept` sets it again for streams.
    socket.allowHalfOpen = false
    socket.setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_MS)
    socket.once('close', () => this.#admitted.delete(socket))
    if (socket.alpnProtocol === CALL_PROTOCOL) void this.#respond(socket)
    else this.serveHttp(socket)
  }

  /**
   * Authorises a call or an HTTP request.
   *
   * @throws unauthenticated `certificate-required` without a node certificate
   */
  async admit(socket: Socket, call: string): Promise<NodeCaller> {
    const identity = this.#identities.get(socket)
    if (identity === undefined) throw unauthenticated('certificate-required', 'a node certificate is required')
    const role = currentRole(identity, await this.#components.standing(identity.nodeId))
    const refused = refusal(call, { kind: 'node', role }, findCall(call))
    if (refused) throw refused
    if (!socket.destroyed && call !== NOT_RECHECKED)
      this.#admitted.set(socket, (this.#admitted.get(socket) ?? new Set<string>()).add(call))
    return { nodeId: identity.nodeId, role }
  }

  /** Closes the connections of callers that were demoted or removed since their stream began. */
  recheck(): void {
    for (const [socket, calls] of this.#admitted)
      for (const call of calls)
        this.admit(socket, call).catch((error: unknown) => {
          if (hasClass(error, 'permission-denied')) socket.destroy()
        })
  }

  /** Never rejects. */
  async #respond(socket: Socket): Promise<void> {
    const { clock, logger, faults } = this.#components
    const closed = new AbortController()
    socket.once('close', () => closed.abort(new Error('the other node has closed the connection')))
    const silence = clock.after(REQUEST_TIMEOUT_MS, () => socket.destroy())
    try {
      const { call, stream, request } = await readFrame(socket, MAX_REQUEST_BYTES).finally(() => silence.clear())
      const name = call ?? stream
      if (typeof name !== 'string') throw unknownCall('without a name')
      if (findCall(name) === undefined) throw unknownCall(name)
      const context = { caller: await this.admit(socket, name), signal: closed.signal }
      const onCall = this.#calls.get(name)
      const onStream = this.#streams.get(name)
      if (call === name && onCall) socket.write(encodeFrame({ reply: await onCall(request, context) }, MAX_REPLY_BYTES))
      else if (stream === name && onStream) await onStream(request, { ...context, accept: () => accept(socket) })
      else throw unknownCall(name)
    } catch (error) {
      const isExpected = error instanceof EssaimError || closed.signal.aborted
      const facts = { nodeId: this.#identities.get(socket)?.nodeId, error: messageOf(error) }
      if (isBug(error) && !closed.signal.aborted) faults.note({ part: 'handling of calls from other nodes' }, error)
      else logger[isExpected ? 'debug' : 'warn'](facts, 'a call of another node failed')
      // In an open stream, an error frame would look like data.
      if (accepted.has(socket)) socket.destroy()
      else socket.write(encodeFrame({ error: toWireError(error) }, Infinity))
    }
    // Closing with unread data would reset the connection, and the client could lose the end of the response.
    socket.end().resume()
  }
}

const accepted = new WeakSet<Socket>()

function accept(socket: Socket): Socket {
  assert(!accepted.has(socket), 'the stream was accepted twice')
  if (!socket.writable) throw new Error('the other node has closed the connection')
  accepted.add(socket)
  socket.allowHalfOpen = true
  socket.write(encodeFrame({}, Infinity))
  return socket
}

function unknownCall(name: string): Error {
  return notImplemented('call-unknown', `the node does not serve the call ${name}; it may run an older version`)
}
