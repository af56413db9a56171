/** The reports that a job's process sends to the process that has started it. */
import { EssaimError, messageOf, systemErrorCode, type ErrorDetail } from '../../shared/base/errors.ts'
import type { DeviceToCreate } from './devices.ts'

/** Time between two reports of the kind `alive`. */
export const ALIVE_MS = 5_000

export type JobFailure =
  | { readonly kind: 'refused'; readonly detail: ErrorDetail }
  | { readonly kind: 'failed'; readonly message: string; readonly code: string | undefined; readonly syscall?: string }

export type Report =
  | { readonly kind: 'alive' }
  /** The job waits for the bytes of its upload. */
  | { readonly kind: 'reading' }
  /** The job waits for a device file. The response is null, or a `JobFailure`. */
  | ({ readonly kind: 'device' } & DeviceToCreate)
  /** With `hasArchive`, its bytes follow, and the job may still fail. */
  | { readonly kind: 'result'; readonly result: unknown; readonly hasArchive: boolean }
  | JobFailure

export function toReport(error: unknown): JobFailure {
  if (error instanceof EssaimError) {
    const { code, message, facts, hint } = error
    return { kind: 'refused', detail: { class: error.class, code, message, facts, ...(hint && { hint }) } }
  }
  const call = error instanceof Error && 'syscall' in error && { syscall: String(error.syscall) }
  return { kind: 'failed', message: messageOf(error), code: systemErrorCode(error), ...call }
}

export function toError(failure: JobFailure): Error {
  if (failure.kind === 'refused') return new EssaimError(failure.detail)
  const { message, code, syscall } = failure
  return Object.assign(new Error(message), { code }, syscall === undefined ? {} : { syscall })
}
