/** Messages between the manager's thread and the Raft thread. The port keeps their order in both directions. */
import { EssaimError, messageOf, type ErrorClass } from '../../../shared/base/errors.ts'
import type { LogLevel } from '../../../shared/base/logger.ts'
import type { RaftCredentials, RaftSettings, RaftStatus, RaftTuning, RefusedNodes } from '../contract.ts'

export type RaftCallName =
  | 'stop'
  | 'campaign'
  | 'readIndex'
  | 'transferLeadership'
  | 'addLearner'
  | 'promote'
  | 'removeMember'
  | 'updateMember'
  | 'rotateKey'
  | 'snapshotNow'

/** Streams of chunks, in either direction. The reader requests each chunk, so it sets the pace. */
export type StreamMessage =
  | { readonly kind: 'chunk-pull'; readonly stream: number }
  | {
      readonly kind: 'chunk'
      readonly stream: number
      readonly chunk: Uint8Array | undefined
      readonly error: WireError | undefined
    }
  | { readonly kind: 'chunk-cancel'; readonly stream: number }

export type ToThread =
  | StreamMessage
  | { readonly kind: 'start'; readonly settings: RaftSettings }
  /** Several packed proposals and their ids, in the same order. */
  | { readonly kind: 'propose'; readonly ids: readonly number[]; readonly packed: ArrayBuffer }
  | { readonly kind: 'call'; readonly id: number; readonly name: RaftCallName; readonly argument: unknown }
  | { readonly kind: 'abort'; readonly id: number }
  | { readonly kind: 'credentials'; readonly credentials: RaftCredentials }
  | { readonly kind: 'tune'; readonly tuning: Partial<RaftTuning> }
  | { readonly kind: 'refuse-nodes'; readonly nodes: RefusedNodes }
  | { readonly kind: 'applied'; readonly delivery: number }
  | {
      readonly kind: 'snapshot-cut'
      readonly id: number
      readonly index: number
      readonly stream: number
      readonly error: WireError | undefined
    }
  | { readonly kind: 'restored'; readonly id: number; readonly error: WireError | undefined }

export type FromThread =
  | StreamMessage
  | { readonly kind: 'started'; readonly raftPort: number; readonly error: WireError | undefined }
  | { readonly kind: 'result'; readonly id: number; readonly value: unknown; readonly error: WireError | undefined }
  | { readonly kind: 'proposed'; readonly results: readonly ProposalResult[] }
  /** `results` has the results of the proposals among the entries. */
  | {
      readonly kind: 'apply'
      readonly delivery: number
      readonly packed: ArrayBuffer
      readonly results: readonly ProposalResult[]
    }
  | { readonly kind: 'snapshot-needed'; readonly id: number }
  | { readonly kind: 'restore'; readonly id: number; readonly index: number; readonly stream: number }
  | { readonly kind: 'status'; readonly status: RaftStatus }
  | { readonly kind: 'fatal'; readonly error: WireError }
  | { readonly kind: 'removed' }
  | {
      readonly kind: 'log'
      readonly level: Exclude<LogLevel, 'fatal'>
      readonly facts: object
      readonly message: string
    }

export interface ProposalResult {
  readonly id: number
  readonly index: number
  readonly term: number
  readonly error: WireError | undefined
}

/** An error as plain data, because prototypes cannot be sent between threads. */
export interface WireError {
  readonly class: ErrorClass
  readonly code: string
  readonly message: string
  readonly facts: Readonly<Record<string, string | number | boolean>>
  readonly hint: string | undefined
  readonly retryable: boolean
}

export function errorToWire(error: unknown): WireError {
  if (error instanceof EssaimError) {
    return {
      class: error.class,
      code: error.code,
      message: error.message,
      facts: error.facts,
      hint: error.hint,
      retryable: error.retryable,
    }
  }
  return {
    class: 'internal',
    code: 'raft-internal',
    message: messageOf(error),
    facts: {},
    hint: undefined,
    retryable: false,
  }
}

export function errorFromWire({ hint, ...rest }: WireError): EssaimError {
  return new EssaimError(hint === undefined ? rest : { ...rest, hint })
}

const HEAD_BYTES = 20

interface Packable {
  readonly index: number
  readonly term: number
  readonly data: Uint8Array
}

/** Packs many entries into one buffer, which can be transferred without a copy. */
export function pack(items: readonly Packable[]): ArrayBuffer {
  const bytes = items.reduce((sum, item) => sum + HEAD_BYTES + item.data.length, 4)
  const packed = new ArrayBuffer(bytes)
  const view = new DataView(packed)
  const all = new Uint8Array(packed)
  view.setUint32(0, items.length)
  let at = 4
  for (const item of items) {
    view.setFloat64(at, item.index)
    view.setFloat64(at + 8, item.term)
    view.setUint32(at + 16, item.data.length)
    all.set(item.data, at + HEAD_BYTES)
    at += HEAD_BYTES + item.data.length
  }
  return packed
}

/** Unpacks entries as views into the buffer, without copies. */
export function unpack(packed: ArrayBuffer): readonly Packable[] {
  const view = new DataView(packed)
  let at = 4
  return Array.from({ length: view.getUint32(0) }, () => {
    const length = view.getUint32(at + 16)
    const item = {
      index: view.getFloat64(at),
      term: view.getFloat64(at + 8),
      data: new Uint8Array(packed, at + HEAD_BYTES, length),
    }
    at += HEAD_BYTES + length
    return item
  })
}
