/**
 * Sends lines to Fluentd and Fluent Bit. Source: Forward Protocol Specification v1 (message mode), with Docker's
 * fields.
 */
import type { Clock } from '../../../shared/base/clock.ts'
import { newLocalId } from '../../../shared/base/ids.ts'
import type { LogMessage, LogOrigin, LogTarget } from './contract.ts'
import { openWire } from './wire.ts'
import type { FluentdPlan } from './fluentd-options.ts'

/** The MessagePack extension for a time with nanoseconds. */
const EVENT_TIME = 0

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
