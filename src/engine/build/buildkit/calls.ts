/**
 * Adapts asynchronous functions to handlers of grpc-js. A call is aborted when its client leaves, and errors become a
 * gRPC status.
 */
import type { handleServerStreamingCall, handleUnaryCall, Metadata } from '@grpc/grpc-js'
import { once } from 'node:events'
import { canceled, EssaimError, messageOf } from '../../../shared/base/errors.ts'
import { whenSettled } from '../../../shared/base/lifecycle.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import { CallFailure, failure } from './failure.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import type { Builder } from '../contract.ts'

export interface ServedCall {
  readonly metadata: Metadata
  /** Aborts when the client cancels the call or disconnects. */
  readonly signal: AbortSignal
}

interface Cancellable {
  readonly metadata: Metadata
  once(event: 'cancelled', listener: () => void): unknown
}

export function unary<Request, Response>(
  logger: Logger,
  handle: (call: ServedCall, request: Request) => Promise<Response>,
): handleUnaryCall<Request, Response> {
  return (call, callback) => {
    handle(served(call), call.request).then(
      (response) => callback(null, response),
      (error: unknown) => callback(toFailure(error, logger)),
    )
  }
}

export function streamed<Request, Response>(
  logger: Logger,
  handle: (call: ServedCall, request: Request, write: (response: Response) => Promise<void>) => Promise<void>,
): handleServerStreamingCall<Request, Response> {
  return (call) => {
    const context = served(call)
    const write = async (response: Response): Promise<void> => {
      if (context.signal.aborted || call.write(response)) return
      await whenSettled(once(call, 'drain', { signal: context.signal }))
    }
    // The client has disconnected: nobody can receive the error.
    call.on('error', () => undefined)
    handle(context, call.request, write).then(
      () => call.end(),
      (error: unknown) => call.emit('error', toFailure(error, logger)),
    )
  }
}

function served(call: Cancellable): ServedCall {
  const ending = new AbortController()
  call.once('cancelled', () => ending.abort(canceled('call-cancelled', 'context canceled')))
  return { metadata: call.metadata, signal: ending.signal }
}

function toFailure(error: unknown, logger: Logger): CallFailure {
  if (error instanceof CallFailure) return error
  if (!(error instanceof EssaimError)) logger.error({ error }, 'BuildKit call failed with an unexpected error')
  return failure(messageOf(error))
}

export interface BuildkitParts {
  readonly builder: Builder
  readonly clock: Clock
  readonly logger: Logger
  /** A persistent directory that nothing else uses. */
  readonly historyDirectory: string
  /** Version of Essaim. */
  readonly version: string
}
