/** Sends lines to systemd's journal, with Docker's fields. Source: systemd.io/JOURNAL_NATIVE_PROTOCOL. */
import type { Clock } from '../../../shared/base/clock.ts'
import { formatTimestampNs } from '../format.ts'
import type { LogMessage, LogOrigin, LogTarget } from './contract.ts'
import { DatagramSocket } from './datagrams.ts'

const SOCKET = '/run/systemd/journal/socket'
const NEWLINE = 0x0a
const PRIORITIES = { stdout: '6', stderr: '3' }

export class JournaldTarget implements LogTarget {
  readonly #socket: DatagramSocket
  readonly #head: Buffer

  /** @throws an error when this machine has no journal */
  constructor(origin: LogOrigin, clock: Clock) {
    try {
      this.#socket = new DatagramSocket(SOCKET, clock)
    } catch (cause) {
      throw new Error('journald is not enabled on this host', { cause })
    }
    this.#head = entryHead(origin)
  }

  send(message: LogMessage): Promise<void> {
    return this.#socket.send(journalEntry(this.#head, message))
  }

  close(): void {
    this.#socket.close()
  }
}

/** Returns the fields that are the same for all lines of a run. */
export function entryHead(origin: LogOrigin): Buffer {
  const attributes = Object.entries(origin.attributes).map(([name, value]): [string, string] => [
    fieldName(name),
    value,
  ])
  return fields([
    ['CONTAINER_ID', origin.containerId.slice(0, 12)],
    ['CONTAINER_ID_FULL', origin.containerId],
    ['CONTAINER_NAME', origin.containerName],
    ['CONTAINER_TAG', origin.tag],
    ['IMAGE_NAME', origin.imageName],
    ['SYSLOG_IDENTIFIER', origin.tag],
    ...attributes.filter(([name]) => name !== ''),
  ])
}

export function journalEntry(head: Buffer, { stream, timestampNs, text, partial }: LogMessage): Buffer {
  const own = fields([
    ['PRIORITY', PRIORITIES[stream]],
    ['SYSLOG_TIMESTAMP', formatTimestampNs(timestampNs)],
    ...(partial ? [['CONTAINER_PARTIAL_MESSAGE', 'true'] as const] : []),
    ['MESSAGE', text],
  ])
  return Buffer.concat([head, own])
}

/**
 * Converts a name to a valid journal field. Fields consist of capital letters, digits and underscores. A leading
 * underscore is reserved for the journal.
 */
function fieldName(name: string): string {
  return name
    .toUpperCase()
    .replace(/[^A-Z0-9]/g, '_')
    .replace(/^_+/, '')
}

function fields(all: readonly (readonly [string, string | Buffer])[]): Buffer {
  return Buffer.concat(
    all.flatMap(([name, value]) => field(name, typeof value === 'string' ? Buffer.from(value) : value)),
  )
}

/** Encodes a field as `NAME=value`. A value with newlines is encoded as name, length and value. */
function field(name: string, value: Buffer): readonly Buffer[] {
  const end = Buffer.from([NEWLINE])
  if (!value.includes(NEWLINE)) return [Buffer.from(`${name}=`), value, end]
  const length = Buffer.alloc(8)
  length.writeBigUInt64LE(BigInt(value.length))
  return [Buffer.from(`${name}\n`), length, value, end]
}
