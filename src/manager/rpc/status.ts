/** Transfers errors over gRPC without loss: the class as the status code, and the rest in the trailing metadata. */
import { Metadata, status as grpcStatus } from '@grpc/grpc-js'
import type { ServiceError, StatusObject } from '@grpc/grpc-js'
import { EssaimError, invalidArgument, messageOf, unlessMalformed, type ErrorClass } from '../../shared/base/errors.ts'

/** The message of grpc-js when it cannot decode a request. */
const UNREADABLE = 'Error deserializing request'
const DETAIL_KEY = 'essaim-error-bin'

/** Limit for the encoded error. Well below the 16 KiB that peers accept for all headers. */
const MAX_DETAIL_BYTES = 8 * 1024

const STATUS_OF: Readonly<Record<ErrorClass, grpcStatus>> = {
  'invalid-argument': grpcStatus.INVALID_ARGUMENT,
  'not-found': grpcStatus.NOT_FOUND,
  'already-exists': grpcStatus.ALREADY_EXISTS,
  conflict: grpcStatus.ABORTED,
  'failed-precondition': grpcStatus.FAILED_PRECONDITION,
  unauthenticated: grpcStatus.UNAUTHENTICATED,
  'permission-denied': grpcStatus.PERMISSION_DENIED,
  unavailable: grpcStatus.UNAVAILABLE,
  'deadline-exceeded': grpcStatus.DEADLINE_EXCEEDED,
  canceled: grpcStatus.CANCELLED,
  'not-implemented': grpcStatus.UNIMPLEMENTED,
  'not-modified': grpcStatus.FAILED_PRECONDITION,
  'resource-exhausted': grpcStatus.RESOURCE_EXHAUSTED,
  'out-of-range': grpcStatus.OUT_OF_RANGE,
  'data-loss': grpcStatus.DATA_LOSS,
  internal: grpcStatus.INTERNAL,
}

const CLASS_OF: ReadonlyMap<number, ErrorClass> = new Map<number, ErrorClass>([
  [grpcStatus.CANCELLED, 'canceled'],
  [grpcStatus.INVALID_ARGUMENT, 'invalid-argument'],
  [grpcStatus.DEADLINE_EXCEEDED, 'deadline-exceeded'],
  [grpcStatus.NOT_FOUND, 'not-found'],
  [grpcStatus.ALREADY_EXISTS, 'already-exists'],
  [grpcStatus.PERMISSION_DENIED, 'permission-denied'],
  [grpcStatus.RESOURCE_EXHAUSTED, 'resource-exhausted'],
  [grpcStatus.FAILED_PRECONDITION, 'failed-precondition'],
  [grpcStatus.ABORTED, 'conflict'],
  [grpcStatus.OUT_OF_RANGE, 'out-of-range'],
  [grpcStatus.UNIMPLEMENTED, 'not-implemented'],
  [grpcStatus.UNAVAILABLE, 'unavailable'],
  [grpcStatus.DATA_LOSS, 'data-loss'],
  [grpcStatus.UNAUTHENTICATED, 'unauthenticated'],
])

const UPGRADE_ADVICE = 'it may run an earlier version of Essaim, so finish the upgrade first'

interface WireDetail {
  readonly class: ErrorClass
  readonly code: string
  readonly facts: EssaimError['facts']
  readonly hint?: string
  readonly retryable: boolean
}

/** Converts a thrown error to a gRPC status. For errors other than `EssaimError`, only the message is sent. */
export function toGrpcStatus(thrown: unknown): StatusObject {
  const metadata = new Metadata()
  if (!(thrown instanceof EssaimError)) return { code: grpcStatus.INTERNAL, details: messageOf(thrown), metadata }
  const detail: WireDetail = {
    class: thrown.class,
    code: thrown.code,
    facts: thrown.facts,
    retryable: thrown.retryable,
    ...(thrown.hint === undefined ? {} : { hint: thrown.hint }),
  }
  const bytes = Buffer.from(JSON.stringify(detail))
  // If the error is too large for the header, it is sent without its facts.
  metadata.set(
    DETAIL_KEY,
    bytes.length <= MAX_DETAIL_BYTES ? bytes : Buffer.from(JSON.stringify({ ...detail, facts: {} })),
  )
  return { code: STATUS_OF[thrown.class], details: thrown.message, metadata }
}

/**
 * Converts the error of a failed call to the error that the server threw. An error of the transport gets a class that
 * matches its status.
 */
export function fromServiceError(error: unknown): EssaimError {
  if (error instanceof EssaimError) return error
  if (!isServiceError(error))
    return new EssaimError({ class: 'internal', code: 'rpc-failed', message: messageOf(error), cause: error })
  const detail = wireDetail(error)
  if (detail) return new EssaimError({ ...detail, message: error.details, cause: error })
  // A request can be encoded but not decoded only if it contains a number above the largest safe integer.
  if (error.code === grpcStatus.INTERNAL && error.details.startsWith(UNREADABLE))
    return invalidArgument('number-too-large', 'a number in the request is larger than 2^53', { cause: error })
  return new EssaimError({
    class: CLASS_OF.get(error.code) ?? 'internal',
    code: 'rpc-failed',
    message: error.code === grpcStatus.UNIMPLEMENTED ? `${error.details}; ${UPGRADE_ADVICE}` : error.details,
    facts: { grpcStatus: error.code },
    cause: error,
  })
}

function isServiceError(error: unknown): error is ServiceError {
  return error instanceof Error && 'code' in error && typeof error.code === 'number' && 'details' in error
}

function wireDetail(error: ServiceError): WireDetail | undefined {
  // Errors of streams may have no metadata, although the type does not say so.
  const metadata = error.metadata as Metadata | undefined
  const raw = metadata?.get(DETAIL_KEY)[0]
  if (!Buffer.isBuffer(raw)) return undefined
  return unlessMalformed(() => {
    const parsed: unknown = JSON.parse(raw.toString())
    return isWireDetail(parsed) ? parsed : undefined
  })
}

function isWireDetail(value: unknown): value is WireDetail {
  if (typeof value !== 'object' || value === null || !('class' in value) || !('code' in value) || !('facts' in value))
    return false
  return (
    typeof value.class === 'string' &&
    value.class in STATUS_OF &&
    typeof value.code === 'string' &&
    typeof value.facts === 'object'
  )
}
