/** Shortens encoded DNS responses. It does not decode them, so unknown types and compressed names stay intact. Pure. */

const HEADER_BYTES = 12
const TRUNCATED = 1 << 9
/** Offsets of the numbers of questions, answers, authorities and additional records (RFC 1035, 4.1.1). */
const COUNTS = [4, 6, 8, 10]
/** The fields after a name: type and class, and in a record also the TTL and the length of its data. */
const QUESTION_BYTES = 4
const RECORD_BYTES = 10
const POINTER = 0xc0

/**
 * Returns a response with the complete records that fit into `maxBytes`. If any is missing, the response is marked as
 * truncated, so that the client can retry over TCP. Clients such as busybox do not retry, and cannot parse half a
 * record.
 *
 * @param response has at least a header
 */
export function truncateResponse(response: Buffer, maxBytes: number): Buffer {
  const kept = Buffer.from(response.subarray(0, maxBytes))
  let end = HEADER_BYTES
  let isCut = false
  for (const [section, countAt] of COUNTS.entries()) {
    let count = 0
    while (!isCut && count < response.readUInt16BE(countAt)) {
      const next = section === 0 ? skipName(kept, end) + QUESTION_BYTES : skipRecord(kept, end)
      isCut = next > kept.length
      if (isCut) break
      end = next
      count += 1
    }
    kept.writeUInt16BE(count, countAt)
  }
  if (isCut) kept.writeUInt16BE(kept.readUInt16BE(2) | TRUNCATED, 2)
  return kept.subarray(0, end)
}

/** Returns the offset after a name. It lies beyond the message if the name is incomplete. */
function skipName(message: Buffer, start: number): number {
  let at = start
  for (;;) {
    const length = message[at] ?? 0
    if (length === 0) return at + 1
    if (length >= POINTER) return at + 2
    at += 1 + length
  }
}

function skipRecord(message: Buffer, start: number): number {
  const dataAt = skipName(message, start) + RECORD_BYTES
  return dataAt > message.length ? dataAt : dataAt + message.readUInt16BE(dataAt - 2)
}
