/**
 * The calls and streams on the node port, with one file for each feature. A declaration says who may call, and gives
 * the schemas of request and reply. The peer layer checks all three, so handlers and callers get checked values.
 */
import * as z from 'zod/mini'
import { invalidArgument } from '../../base/errors.ts'
import { BACKUP_CALLS } from './backup.ts'
import { BUILD_CALLS } from './builds.ts'
import type { CallDeclaration, CallTable, MessageOf } from './declaration.ts'
import { HISTORY_CALLS } from './history.ts'
import { MACHINE_CALLS } from './machines.ts'
import { METRICS_CALLS } from './metrics.ts'
import { REPLICATION_CALLS } from './replication.ts'
import { ROUTING_CALLS } from './routing.ts'
import { STATUS_CALLS } from './status.ts'
import { VOLUME_CALLS } from './volumes.ts'

export const NODE_CALLS = {
  ...BACKUP_CALLS,
  ...BUILD_CALLS,
  ...HISTORY_CALLS,
  ...MACHINE_CALLS,
  ...METRICS_CALLS,
  ...REPLICATION_CALLS,
  ...ROUTING_CALLS,
  ...STATUS_CALLS,
  ...VOLUME_CALLS,
} satisfies CallTable

type Calls = typeof NODE_CALLS
export type StreamName = { [Name in keyof Calls]: Calls[Name]['reply'] extends 'stream' ? Name : never }[keyof Calls]
export type CallName = Exclude<keyof Calls, StreamName>
export type RequestOf<Name extends keyof Calls> = MessageOf<Calls[Name]['request']>
export type ReplyOf<Name extends CallName> = MessageOf<Calls[Name]['reply']>

export function findCall(name: string): CallDeclaration | undefined {
  return Object.hasOwn(NODE_CALLS, name) ? (NODE_CALLS as CallTable)[name] : undefined
}

/** @throws invalid-argument `bad-request` */
export function parseRequest<Name extends keyof Calls>(name: Name, request: unknown): RequestOf<Name> {
  return parseMessage(NODE_CALLS[name].request, request, 'bad-request', `request of ${name}`) as RequestOf<Name>
}

/** @throws invalid-argument `bad-reply` */
export function parseReply<Name extends CallName>(name: Name, reply: unknown): ReplyOf<Name> {
  return parseMessage(NODE_CALLS[name].reply, reply, 'bad-reply', `reply to ${name}`) as ReplyOf<Name>
}

/**
 * Checks a message from another node, also inside a stream. The error names the first wrong field.
 * @throws invalid-argument
 */
export function parseMessage<Schema extends z.ZodMiniType>(
  schema: Schema,
  message: unknown,
  code: string,
  what: string,
): MessageOf<Schema> {
  const { success, data, error } = z.safeParse(schema, message)
  if (success) return data as MessageOf<Schema>
  // The keys of a record are the sender's text, which must not reach a terminal.
  const field = (error.issues[0]?.path ?? []).map((key) => String(key).replace(/\W/g, '').slice(0, 40)).join('.')
  throw invalidArgument(code, `a node has sent an invalid ${what}${field && ` (field ${field})`}`)
}
