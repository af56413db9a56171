/**
 * Adds and removes TXT records with dynamic updates (RFC 2136), over TCP. The signatures of replies are not checked: a
 * forged reply can only make the challenge fail.
 */
import { randomInt } from 'node:crypto'
import { connect } from 'node:net'
import dnsPacket from 'dns-packet'
import type { Clock } from '../../shared/base/clock.ts'
import { encodeName, encodeRecord, encodeText, signMessage, words, type TsigKey } from './tsig.ts'

const DNS_PORT = 53
const TIMEOUT_MS = 10_000
const FLAGS = { query: 0, update: 5 << 11 }
const TYPE = { soa: 6, txt: 16 }
const CLASS = { internet: 1, none: 254 }
/** Sections 2.5.1 and 2.5.4. Neither changes the other TXT records of the name. */
const CHANGES = {
  present: { class: CLASS.internet, ttlSeconds: 60 },
  cleanup: { class: CLASS.none, ttlSeconds: 0 },
}
const RESPONSE_CODES: Readonly<Record<number, string>> = {
  2: 'SERVFAIL',
  5: 'REFUSED: allow the key to update TXT records',
  9: 'NOTAUTH: check the TSIG key, its permissions and the clocks',
}

export type RecordAction = 'present' | 'cleanup'

export interface TxtRecord {
  /** Without a final dot. */
  readonly name: string
  readonly value: string
}

interface Server {
  readonly url: URL
  readonly key: TsigKey
  readonly clock: Clock
  readonly signal: AbortSignal
}

/** @throws Error if the server does not reply, has no such zone, or rejects the update */
export async function updateRecord(server: Server, action: RecordAction, { name, value }: TxtRecord): Promise<void> {
  const zone = await findZone(server, name)
  if (zone === undefined) throw new Error(`${server.url.host} has no zone with this name`)
  const change = encodeRecord({ name, type: TYPE.txt, data: encodeText(value), ...CHANGES[action] })
  const update = signMessage(encodeMessage(FLAGS.update, zone, [change]), server.key, server.clock.wallMs())
  const code = ((await exchange(server, update)).flags ?? 0) & 0xf
  if (code !== 0) throw new Error(`${server.url.host} responds with ${RESPONSE_CODES[code] ?? `code ${code}`}`)
}

/** A server names the zone even if the name does not exist yet (RFC 2308, 3). */
async function findZone(server: Server, name: string): Promise<string | undefined> {
  const { answers = [], authorities = [] } = await exchange(server, encodeMessage(FLAGS.query, name, []))
  // With a wildcard CNAME, the reply is about the zone of its target. An alias is in the zone of its parent.
  if (answers.some(({ type }) => type === 'CNAME') && name.includes('.'))
    return findZone(server, name.slice(name.indexOf('.') + 1))
  return [...answers, ...authorities].find(({ type }) => type === 'SOA')?.name
}

/** An update has the form of a query for the zone's SOA record, with the changes in the third section. */
function encodeMessage(flags: number, name: string, changes: readonly Buffer[]): Buffer {
  const header = words(randomInt(2 ** 16), flags, 1, 0, changes.length, 0)
  return Buffer.concat([header, encodeName(name), words(TYPE.soa, CLASS.internet), ...changes])
}

async function exchange({ url, signal }: Server, message: Buffer): Promise<dnsPacket.Packet> {
  const limit = AbortSignal.timeout(TIMEOUT_MS)
  const host = url.hostname.replace(/^\[|\]$/g, '')
  const socket = connect({ host, port: Number(url.port) || DNS_PORT, signal: AbortSignal.any([signal, limit]) })
  socket.write(Buffer.concat([words(message.length), message]))
  let reply = Buffer.alloc(0)
  try {
    for await (const chunk of socket as AsyncIterable<Buffer>) {
      reply = Buffer.concat([reply, chunk])
      if (reply.length >= 2 && reply.length >= 2 + reply.readUInt16BE(0)) return dnsPacket.decode(reply.subarray(2))
    }
  } catch (error) {
    if (!limit.aborted) throw error
  }
  throw new Error(`${url.host} does not reply`)
}
