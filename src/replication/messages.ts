/** The calls between the owner of a volume and its copies. Both sides check what the other one sends. */
import { invalidArgument } from '../base/errors.ts'
import { isFlag, isNumber, isObject, isText, listOf, type TypeCheck } from '../base/json-shape.ts'
import { isSnapshotName, type PromiseReply, type PromiseRequest } from './protocol/index.ts'

/** `replication.promise` takes a list of these. */
export interface PromiseAsked extends PromiseRequest {
  readonly volumeId: string
}

/** It returns a list of these, with null for a volume that the node does not know. */
export interface PromiseGiven extends PromiseReply {
  readonly snapshots: readonly string[]
}

/** `replication.receive` is followed by the output of `btrfs send`. The copy answers with a `Receipt` and ends. */
export interface SnapshotOffer {
  readonly volumeId: string
  readonly snapshot: string
  /** The space that a full copy needs. 0 for a difference. */
  readonly bytes: number
}

export interface Receipt {
  /** '' if the snapshot is on the copy's disk. */
  readonly error: string
}

/** `replication.flush` makes the owner send its newest data to the caller, and returns the snapshot's name. */
export interface FlushRequest {
  readonly volumeId: string
  /** The volume must be locked for this operation, so that nothing follows. '' if it need not be. */
  readonly lockedFor: string
}

const hasFields =
  (fields: Readonly<Record<string, TypeCheck>>): TypeCheck =>
  (value) =>
    isObject(value) && Object.entries(fields).every(([name, check]) => check((value as Record<string, unknown>)[name]))

// eslint-disable-next-line @typescript-eslint/no-unnecessary-type-parameters -- it names the type that `check` proves
function createParser<Message>(what: string, check: TypeCheck): (value: unknown) => Message {
  return (value) => {
    if (check(value)) return value as Message
    throw invalidArgument('bad-message', `another node sent an invalid ${what}`)
  }
}

const isEqualTime = hasFields({ run: isText, atMs: isNumber })
const isAsked = hasFields({
  volumeId: isText,
  epoch: isNumber,
  version: isNumber,
  isRestarting: isFlag,
  isClosed: isFlag,
  snapshot: (value) => value === '' || isSnapshotName(value),
  equal: (value) => value === undefined || isEqualTime(value),
})
const isRun: TypeCheck = (value) => typeof value === 'string' && value.length <= 32
const isGiven = hasFields({ promiseMs: isNumber, run: isRun, nowMs: isNumber, snapshots: listOf(isSnapshotName) })

export const parsePromisesAsked = createParser<readonly PromiseAsked[]>('request for promises', listOf(isAsked))
export const parsePromisesGiven = createParser<readonly (PromiseGiven | null)[]>(
  'list of promises',
  listOf((value) => value === null || isGiven(value)),
)
export const parseOffer = createParser<SnapshotOffer>(
  'offer',
  hasFields({ volumeId: isText, snapshot: isSnapshotName, bytes: isNumber }),
)
export const parseReceipt = createParser<Receipt>('receipt', hasFields({ error: isText }))
export const parseFlush = createParser<FlushRequest>('request', hasFields({ volumeId: isText, lockedFor: isText }))
export const parseFlushed = createParser<string>('name of a snapshot', isSnapshotName)
