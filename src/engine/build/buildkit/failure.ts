/**
 * Converts errors to the form of BuildKit's clients. It includes the place in the Dockerfile, and clients print the
 * lines around it.
 */
import { Metadata, status } from '@grpc/grpc-js'
import { RpcStatus } from '../../../../proto/gen/buildkit_frontend.ts'

export interface FailureSource {
  readonly name: string
  readonly text: string
  /** Line number, from 1. 0 if the error belongs to no line. */
  readonly line: number
}

/** An error with a gRPC status for the client. */
export class CallFailure extends Error {
  readonly code: number
  readonly details: string
  readonly metadata: Metadata

  constructor(response: RpcStatus) {
    super(response.message)
    this.code = response.code
    this.details = response.message
    this.metadata = new Metadata()
    if (response.details.length > 0)
      this.metadata.set('grpc-status-details-bin', Buffer.from(RpcStatus.encode(response).finish()))
  }
}

/** The client has cancelled the build. */
export class CallCancelled extends CallFailure {
  constructor(message: string) {
    super({ code: status.UNKNOWN, message, details: [] })
  }
}

/**
 * Number of Dockerfile lines sent before and after the faulty line. The status is sent in a header, which must be
 * small.
 */
const CONTEXT_LINES = 8
const MAX_LINE_LENGTH = 500

export function failure(message: string, source?: FailureSource): CallFailure {
  // Always use UNKNOWN. For any other status code, clients print the code in front of the message.
  const code = status.UNKNOWN
  if (source === undefined || source.line === 0 || source.text === '')
    return new CallFailure({ code, message, details: [] })
  const lines = source.text
    .split('\n')
    .map((line, index) => (Math.abs(index + 1 - source.line) > CONTEXT_LINES ? '' : line.slice(0, MAX_LINE_LENGTH)))
  const place = { line: source.line }
  const value = {
    info: { filename: source.name, data: Buffer.from(lines.join('\n')).toString('base64'), language: 'Dockerfile' },
    ranges: [{ start: place, end: place }],
  }
  return new CallFailure({
    code,
    message,
    details: [{ typeUrl: 'github.com/moby/buildkit/errdefs.Source+json', value: Buffer.from(JSON.stringify(value)) }],
  })
}
