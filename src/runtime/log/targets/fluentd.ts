/**
 * Sends lines to Fluentd and Fluent Bit. Source: Forward Protocol Specification v1 (message mode), with Docker's
 * fields.
 */
import type { Clock } from '../../../shared/base/clock.ts'
import { newLocalId } from '../../../shared/base/ids.ts'
import { parseFlag, parseServerAddress, refuse, type Options, type ServerAddress } from '../options.ts'
import type { LogMessage, LogOrigin, LogTarget } from './contract.ts'
import { openWire } from './wire.ts'

export const FLUENTD_OPTIONS = [
  'fluentd-address',
  'fluentd-async',
  'fluentd-request-ack',
  'fluentd-sub-second-precision',
  // These have no effect. The log file is the buffer, and the forwarder retries until a line is sent.
  'fluentd-async-reconnect-interval',
  'fluentd-buffer-limit',
  'fluentd-max-retries',
  'fluentd-retry-wait',
  'fluentd-read-timeout',
  'fluentd-write-timeout',
]

export interface FluentdPlan {
  readonly address: ServerAddress
  /** Whether a container starts while the server is unreachable. */
  readonly connectsLater: boolean
  /** Whether a line counts as sent only when the server has confirmed it. */
  readonly acknowledged: boolean
  readonly nanoseconds: boolean
}

const DEFAULT_PORT = 24224
/** The MessagePack extension for a time with nanoseconds. */
const EVENT_TIME = 0

/** @throws invalid-argument `bad-log-option` */
export function fluentdPlan(options: Options): FluentdPlan {
  const text = options['fluentd-address'] ?? ''
  const url = (text.includes('://') ? text : `tcp://${text}`)
    .replace(/^tls:/, 'tcp+tls:')
    .replace(/\/\/(?=:|$)/, '//127.0.0.1')
  const address = parseServerAddress(url, DEFAULT_PORT)
  if (address === undefined || address.transport === 'udp' || address.transport === 'unixgram')
    return refuse(`fluentd-address must be host:port, tcp://host:port, tls://host:port or unix:///path, got ${text}`)
  const flag = (name: string): boolean => parseFlag(name, options[name] || 'false')
  return {
    address,
    connectsLater: flag('fluentd-async'),
    acknowledged: flag('fluentd-request-ack'),
    nanoseconds: flag('fluentd-sub-second-precision'),
  }
}

/** @throws the system's error when the server is unreachable */
export async function openFluentd(plan: FluentdPlan, origin: LogOrigin, clock: Clock): Promise<LogTarget> {
  const { encode, ExtData } = await import('@msgpack/msgpack')
  const wire = await openWire(plan.address, clock)
  const common = { ...origin.attributes, container_id: origin.containerId, container_name: `/${origin.containerName}` }
  const partFields = partNumbering()
  return {
    send(message) {
      const time = Buffer.alloc(8)
      time.writeUInt32BE(Number(message.timestampNs / 1_000_000_000n))
      time.writeUInt32BE(Number(message.timestampNs % 1_000_000_000n), 4)
      const record = { ...common, source: message.stream, log: message.text.toString(), ...partFields(message) }
      const options = plan.acknowledged ? { chunk: newLocalId() } : {}
      const data = encode([
        origin.tag,
        plan.nanoseconds ? new ExtData(EVENT_TIME, time) : time.readUInt32BE(),
        record,
        options,
      ])
      return wire.send(Buffer.from(data), options.chunk === undefined ? undefined : Buffer.from(options.chunk))
    },
    close: () => wire.close(),
  }
}

/** Returns a function that gives the parts of a long line the fields by which the server joins them. */
function partNumbering(): (message: LogMessage) => Readonly<Record<string, string>> {
  const begun = new Map<string, { readonly id: string; count: number }>()
  return ({ stream, partial }) => {
    if (!partial && !begun.has(stream)) return {}
    const line = begun.get(stream) ?? { id: newLocalId(), count: 0 }
    line.count += 1
    if (partial) begun.set(stream, line)
    else begun.delete(stream)
    return {
      partial_message: 'true',
      partial_id: line.id,
      partial_ordinal: String(line.count),
      partial_last: String(!partial),
    }
  }
}
