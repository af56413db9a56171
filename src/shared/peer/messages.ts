/** Sends and reads JSON messages on an open stream, for orders that are too large for a request. */
import type { Socket } from 'node:net'
import type * as z from 'zod/mini'
import { messageOf, unavailable } from '../base/errors.ts'
import type { MessageOf } from './calls/declaration.ts'
import { parseMessage } from './calls/index.ts'
import { encodeFrame, MAX_REPLY_BYTES, parseWireError, readFrame, toWireError } from './frames.ts'

export function sendMessage(socket: Socket, message: unknown): void {
  if (socket.writable) socket.write(encodeFrame({ reply: message }, MAX_REPLY_BYTES))
}

export function sendError(socket: Socket, error: unknown): void {
  if (socket.writable) socket.write(encodeFrame({ error: toWireError(error) }, MAX_REPLY_BYTES))
}

/** @throws the other node's error; unavailable `node-unreachable`; invalid-argument `bad-message` */
export async function readMessage<Schema extends z.ZodMiniType>(
  socket: Socket,
  schema: Schema,
): Promise<MessageOf<Schema>> {
  const { reply, error } = await readFrame(socket, MAX_REPLY_BYTES).catch((cause: unknown) => {
    throw unavailable('node-unreachable', `the connection to the node has ended: ${messageOf(cause)}`, { cause })
  })
  if (error !== undefined) throw parseWireError(error)
  return parseMessage(schema, reply, 'bad-message', 'message')
}
