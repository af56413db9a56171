/**
 * Sends lines to Graylog, Logstash and other servers. Source: Graylog Extended Log Format 1.1, with Docker's fields.
 */
import { hostname } from 'node:os'
import { deflateSync, gzipSync } from 'node:zlib'
import type { Clock } from '../../../shared/base/clock.ts'
import { systemRandom } from '../../../shared/base/ids.ts'
import type { LogOrigin, LogTarget } from './contract.ts'
import { openWire } from './wire.ts'
import type { GelfPlan } from './gelf-options.ts'

/** With its header, a chunk fits into one Ethernet frame. */
const CHUNK_BYTES = 1408
/** Limit of the format. A line of 16 KiB always fits, unless the container has huge labels or arguments. */
const MOST_CHUNKS = 128
/** The severities "informational" and "error" of syslog. */
const LEVELS = { stdout: 6, stderr: 3 }

/** @throws the system's error when the server is unreachable */
export async function openGelf(plan: GelfPlan, origin: LogOrigin, clock: Clock): Promise<LogTarget> {
  const wire = await openWire(plan.address, clock)
  const common = commonFields(origin)
  return {
    async send({ stream, text, timestampNs }) {
      // Servers refuse an empty message.
      if (text.length === 0) return
      const timestamp = Number(timestampNs / 1_000_000n) / 1000
      const json = JSON.stringify({ ...common, short_message: text.toString(), timestamp, level: LEVELS[stream] })
      const packets = plan.address.transport === 'tcp' ? [Buffer.from(`${json}\0`)] : datagrams(json, plan)
      for (const packet of packets) await wire.send(packet)
    },
    close: () => wire.close(),
  }
}

function commonFields(origin: LogOrigin): object {
  return {
    ...Object.fromEntries(Object.entries(origin.attributes).map(([name, value]) => [name.replace(/^_?/, '_'), value])),
    version: '1.1',
    host: hostname(),
    _container_id: origin.containerId,
    _container_name: origin.containerName,
    _image_id: origin.imageId,
    _image_name: origin.imageName,
    _command: origin.command,
    _tag: origin.tag,
    _created: origin.created,
  }
}

function datagrams(json: string, { compression, level }: GelfPlan): readonly Buffer[] {
  const data =
    compression === 'none' ? Buffer.from(json) : (compression === 'gzip' ? gzipSync : deflateSync)(json, { level })
  const count = Math.ceil(data.length / CHUNK_BYTES)
  if (count === 1) return [data]
  if (count > MOST_CHUNKS) throw new Error(`a message of ${data.length} bytes is too large for GELF over UDP: use TCP`)
  const id = systemRandom.bytes(8)
  return Array.from({ length: count }, (_, index) =>
    Buffer.concat([
      Buffer.of(0x1e, 0x0f, ...id, index, count),
      data.subarray(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES),
    ]),
  )
}
