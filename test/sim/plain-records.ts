/**
 * Log and snapshot records with the usual framing but without encryption. AES takes a third of a seed's time, and the
 * CRC alone detects torn and corrupt records. One seed in four still uses encryption.
 */
import { crc32 } from 'node:zlib'
import { RecordCipher, readSafe, writeSafe, type OpenedRecord } from '../../src/manager/raft/log/records.ts'

/**
 * Length and CRC, as in records.ts. The offset replaces the authentication tag, so that a record is only valid at its
 * own position.
 */
const HEAD_BYTES = 8
const TAG_BYTES = 16

const { seal, openRecord } = RecordCipher.prototype

export function encryptRecords(encrypted: boolean): void {
  Object.assign(RecordCipher.prototype, encrypted ? { seal, openRecord } : { seal: frame, openRecord: unframe })
}

function frame(offset: number, plaintext: Uint8Array): Uint8Array {
  const record = Buffer.alloc(HEAD_BYTES + plaintext.length + TAG_BYTES)
  record.writeUInt32LE(plaintext.length + TAG_BYTES, 0)
  record.set(plaintext, HEAD_BYTES)
  writeSafe(record, HEAD_BYTES + plaintext.length, offset)
  record.writeUInt32LE(checksum(record), 4)
  return record
}

function unframe(offset: number, bytes: Uint8Array): OpenedRecord | undefined {
  const record = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
  const end = record.length - TAG_BYTES
  if (record.readUInt32LE(4) !== checksum(record) || readSafe(record, end) !== offset) return undefined
  return { plaintext: record.subarray(HEAD_BYTES, end), end: offset + record.length }
}

const checksum = (record: Buffer): number => crc32(record.subarray(HEAD_BYTES), crc32(record.subarray(0, 4)))
