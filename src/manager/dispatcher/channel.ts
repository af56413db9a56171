/**
 * A typed stream of frames. Sessions and relays use it with gRPC, inside one process and in simulations.
 *
 * Frames that arrive before a listener is set are kept. `close` can be called twice.
 */
import type { ClientDuplexStream, ServerDuplexStream } from '@grpc/grpc-js'
import { messageOf, type EssaimError } from '../../shared/base/errors.ts'
import { toGrpcStatus } from '../rpc/status.ts'

/** How the other side closed the stream: normally, or because the connection broke. */
export type CloseReason = 'ended' | 'reset'

export interface Channel<In, Out> {
  /** `host:port` of the other side; '' if unknown. */
  readonly peerAddress: string
  /** False while sent frames are still buffered. `onDrain` reports when they have been sent. */
  readonly writable: boolean
  send(frame: Out): void
  onFrame(listener: (frame: In) => void): void
  onDrain(listener: () => void): void
  /** Calls the listener once, also after a local `close`. */
  onClosed(listener: (reason: CloseReason) => void): void
  close(error?: EssaimError): void
}

/** Wraps the server side of a call from an agent or another manager. */
export function serverChannel<In, Out>(call: ServerDuplexStream<In, Out>, peerAddress: string): Channel<In, Out> {
  let closed = false
  let onClosed: (reason: CloseReason) => void = () => undefined
  const finish = (reason: CloseReason): void => {
    if (closed) return
    closed = true
    onClosed(reason)
  }
  call.on('end', () => {
    if (!closed) call.end()
    finish('ended')
  })
  call.on('cancelled', () => finish('reset'))
  call.on('error', () => finish('reset'))
  return {
    peerAddress,
    get writable() {
      return !closed && !call.writableNeedDrain
    },
    send(frame) {
      if (!closed) call.write(frame)
    },
    onFrame: (listener) => void call.on('data', listener),
    onDrain: (listener) => void call.on('drain', listener),
    onClosed: (listener) => {
      onClosed = listener
    },
    close(error) {
      if (closed) return
      finish('ended')
      if (error === undefined) call.end()
      // A destroyed grpc-js stream sends no status. Emitting `error` does.
      else call.emit('error', toGrpcStatus(error))
    },
  }
}

/** Wraps the client side of a call. */
export function clientChannel<In, Out>(
  call: ClientDuplexStream<Out, In>,
  onError: (message: string) => void,
): Channel<In, Out> {
  let closed = false
  let onClosed: (reason: CloseReason) => void = () => undefined
  const finish = (reason: CloseReason): void => {
    if (closed) return
    closed = true
    onClosed(reason)
  }
  call.on('error', (error: Error) => {
    if (!closed) onError(messageOf(error))
    finish('reset')
  })
  call.on('end', () => finish('ended'))
  call.on('close', () => finish('ended'))
  return {
    peerAddress: call.getPeer(),
    get writable() {
      return !closed && !call.writableNeedDrain
    },
    send(frame) {
      if (!closed) call.write(frame)
    },
    onFrame: (listener) => void call.on('data', listener),
    onDrain: (listener) => void call.on('drain', listener),
    onClosed: (listener) => {
      onClosed = listener
    },
    close() {
      finish('ended')
      call.cancel()
    },
  }
}

/** Returns two connected channels inside one process. Frames arrive immediately and in order. */
export function channelPair<A, B>(peerAddress = ''): { readonly near: Channel<A, B>; readonly far: Channel<B, A> } {
  const near = end<A, B>(peerAddress)
  const far = end<B, A>(peerAddress)
  near.connect(far)
  far.connect(near)
  return { near: near.channel, far: far.channel }
}

interface End<In, Out> {
  readonly channel: Channel<In, Out>
  receive(frame: In): void
  ended(): void
  connect(other: End<Out, In>): void
}

function end<In, Out>(peerAddress: string): End<In, Out> {
  let other: End<Out, In> | undefined
  let listener: ((frame: In) => void) | undefined
  let onClosed: ((reason: CloseReason) => void) | undefined
  let closed = false
  const waiting: In[] = []
  const finish = (): void => {
    if (closed) return
    closed = true
    onClosed?.('ended')
  }
  return {
    channel: {
      peerAddress,
      get writable() {
        return !closed
      },
      send(frame) {
        if (!closed) other?.receive(frame)
      },
      onFrame(next) {
        listener = next
        for (const frame of waiting.splice(0)) next(frame)
      },
      onDrain: () => undefined,
      onClosed(next) {
        onClosed = next
      },
      close() {
        if (closed) return
        finish()
        other?.ended()
      },
    },
    receive(frame) {
      if (closed) return
      if (listener === undefined) waiting.push(frame)
      else listener(frame)
    },
    ended: finish,
    connect(next) {
      other = next
    },
  }
}
