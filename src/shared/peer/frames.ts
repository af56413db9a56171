/**
 * The wire format of calls on the node port. The client sends one frame, and the server responds with one. For a
 * stream, raw bytes follow in both directions. A frame is a length of four bytes (big-endian), followed by a JSON
 * object.
 */
import type { Socket } from 'node:net'
import { EssaimError, ERROR_CLASSES, messageOf, resourceExhausted, type ErrorClass } from '../base/errors.ts'
import { parseLimitedJson } from '../base/limited-json.ts'

/** ALPN name of this protocol. */
export const CALL_PROTOCOL = 'essaim-peer/1'
export const HTTP_PROTOCOL = 'http/1.1'

/** Small, because a request is read before it is authorised. */
export const MAX_REQUEST_BYTES = 64 * 1024
export const MAX_REPLY_BYTES = 16 * 1024 * 1024
/** The rest of another node's error text is dropped, because managers search such texts for secrets, and log them. */
const MAX_ERROR_LENGTH = 64 * 1024
const MAX_FACTS = 32

export const shortenError = (text: string): string => text.slice(0, MAX_ERROR_LENGTH)

/** A request has `call` and `request`, or `stream` and `request`. A response has `reply` or `error`. */
export type Frame = Readonly<Partial<Record<'call' | 'stream' | 'request' | 'reply' | 'error', unknown>>>

const tooLarge = (maxBytes: number): Error =>
  resourceExhausted('message-too-large', `a message between nodes has more than ${maxBytes} bytes`)

/** @throws resource-exhausted `message-too-large` */
export function encodeFrame(frame: Frame, maxBytes: number): Buffer {
  const bytes = Buffer.from(`....${JSON.stringify(frame)}`)
  if (bytes.length - 4 > maxBytes) throw tooLarge(maxBytes)
  bytes.writeUInt32BE(bytes.length - 4)
  return bytes
}

/**
 * Reads one frame, and leaves later bytes in the socket. To stop waiting, destroy the socket.
 * @throws resource-exhausted `message-too-large`, `too-many-values`; an error if the message is no JSON object
 */
export async function readFrame(socket: Socket, maxBytes: number): Promise<Frame> {
  const length = (await readBytes(socket, 4)).readUInt32BE()
  if (length > maxBytes) throw tooLarge(maxBytes)
  const frame = length === 0 ? null : parseLimitedJson(await readBytes(socket, length))
  if (typeof frame !== 'object' || frame === null) throw new Error('the message is not a JSON object')
  return frame
}

function readBytes(socket: Socket, length: number): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const attempt = (): void => {
      const bytes = socket.read(length) as Buffer | null
      if (bytes === null && socket.readable) return
      socket.off('readable', attempt).off('end', attempt).off('close', attempt)
      if (bytes?.length === length) resolve(bytes)
      else reject(socket.errored ?? new Error('the connection was closed'))
    }
    socket.on('readable', attempt).on('end', attempt).on('close', attempt)
    attempt()
  })
}

export function toWireError(thrown: unknown): object {
  const message = messageOf(thrown)
  if (!(thrown instanceof EssaimError)) return { message }
  const { code, facts, hint, retryable } = thrown
  return { class: thrown.class, code, message, facts, hint, retryable }
}

/** Rebuilds the error of another node. Fields with a wrong type get a default. */
export function parseWireError(wire: unknown): EssaimError {
  const { class: errorClass, code, message, facts, hint, retryable } = Object(wire) as Record<string, unknown>
  return new EssaimError({
    class: ERROR_CLASSES.includes(errorClass as ErrorClass) ? (errorClass as ErrorClass) : 'internal',
    code: typeof code === 'string' ? shortenError(code) : 'call-failed',
    message: typeof message === 'string' ? shortenError(message) : 'the call failed on the other node',
    facts: parseFacts(facts),
    ...(typeof hint === 'string' && { hint: shortenError(hint) }),
    ...(typeof retryable === 'boolean' && { retryable }),
  })
}

function parseFacts(facts: unknown): EssaimError['facts'] {
  // A string or an array would give an entry for each of its millions of elements.
  if (typeof facts !== 'object' || facts === null || Array.isArray(facts)) return {}
  const plain = Object.entries(facts).filter(([, value]) => typeof value !== 'object')
  return Object.fromEntries(plain.slice(0, MAX_FACTS))
}
