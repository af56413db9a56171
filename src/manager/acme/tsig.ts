/** Signs DNS messages with a shared key (TSIG, RFC 8945). `dns-packet` knows neither TSIG nor the class NONE. */
import { createHmac } from 'node:crypto'
import { invalidArgument } from '../../shared/base/errors.ts'

const TYPE_TSIG = 250
const CLASS_ANY = 255
/** Allowed difference from the server's clock (RFC 8945, 10). */
const FUDGE_SECONDS = 300
const ADDITIONAL_COUNT_OFFSET = 10
const KEY = /^hmac-(sha1|sha224|sha256|sha384|sha512):((?:[\w-]{1,63}\.)*[\w-]{1,63})\.?:([A-Za-z0-9+/]+={0,2})$/

export interface TsigKey {
  readonly hash: string
  readonly name: string
  readonly secret: Buffer
}

/**
 * Reads a key in the format of `nsupdate -y`.
 *
 * @throws invalid-argument `bad-tsig-key`
 */
export function parseTsigKey(text: string): TsigKey {
  const [, hash, name, secret] = KEY.exec(text) ?? []
  if (hash === undefined || name === undefined || secret === undefined) {
    throw invalidArgument(
      'bad-tsig-key',
      '--dns-secret must be a secret with a TSIG key as ALGORITHM:NAME:BASE64; the algorithms are hmac-sha1, ' +
        'hmac-sha224, hmac-sha256, hmac-sha384 and hmac-sha512',
    )
  }
  return { hash, name, secret: Buffer.from(secret, 'base64') }
}

/** Returns the message with its signature (RFC 8945, 4.2 and 4.3.3). */
export function signMessage(message: Buffer, key: TsigKey, nowMs: number): Buffer {
  const time = Buffer.alloc(6)
  time.writeUIntBE(Math.floor(nowMs / 1000), 0, time.length)
  const algorithmAndTime = Buffer.concat([encodeName(`hmac-${key.hash}`), time, words(FUDGE_SECONDS)])
  const noErrorNoData = words(0, 0)
  const variables = Buffer.concat([encodeName(key.name), words(CLASS_ANY, 0, 0), algorithmAndTime, noErrorNoData])
  const mac = createHmac(key.hash, key.secret).update(message).update(variables).digest()
  const data = Buffer.concat([algorithmAndTime, words(mac.length), mac, words(message.readUInt16BE(0)), noErrorNoData])
  const signed = Buffer.concat([
    message,
    encodeRecord({ name: key.name, type: TYPE_TSIG, class: CLASS_ANY, ttlSeconds: 0, data }),
  ])
  signed.writeUInt16BE(message.readUInt16BE(ADDITIONAL_COUNT_OFFSET) + 1, ADDITIONAL_COUNT_OFFSET)
  return signed
}

/** Encodes a resource record (RFC 1035, 4.1.3) with a TTL below 65,536 seconds. */
export function encodeRecord(record: {
  name: string
  type: number
  class: number
  ttlSeconds: number
  data: Buffer
}): Buffer {
  const { name, type, ttlSeconds, data } = record
  return Buffer.concat([encodeName(name), words(type, record.class, 0, ttlSeconds, data.length), data])
}

/** Encodes a name without a final dot in canonical form: in lower case and not compressed. */
export const encodeName = (name: string): Buffer =>
  Buffer.concat([...name.toLowerCase().split('.'), ''].map(encodeText))

/** Encodes ASCII text as one byte with its length, followed by its characters. */
export const encodeText = (text: string): Buffer => Buffer.concat([Buffer.of(text.length), Buffer.from(text)])

/** Encodes 16-bit numbers in network order. */
export const words = (...values: readonly number[]): Buffer =>
  Buffer.from(values.flatMap((value) => [value >> 8, value & 0xff]))
