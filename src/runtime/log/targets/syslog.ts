/** Sends lines to a syslog server over a Unix socket, UDP, TCP or TLS. */
import { hostname } from 'node:os'
import type { Clock } from '../../../shared/base/clock.ts'
import { pathExists } from '../../../shared/base/read-state.ts'
import type { ServerAddress } from '../options.ts'
import { formatTimestampNs } from '../format.ts'
import type { LogMessage, LogOrigin, LogTarget } from './contract.ts'
import type { SyslogPlan, SyslogFormat } from './syslog-options.ts'
import { openWire, type Wire } from './wire.ts'

/** Sockets where a local syslogd may listen. */
const LOCAL_SOCKETS = ['/dev/log', '/var/run/syslog', '/var/run/log']

export class SyslogTarget implements LogTarget {
  readonly #wire: Wire
  readonly #origin: SyslogOrigin
  readonly #framed: boolean

  private constructor(wire: Wire, origin: SyslogOrigin, framed: boolean) {
    this.#wire = wire
    this.#origin = origin
    this.#framed = framed
  }

  /** @throws the system's error when the server is unreachable */
  static async open(plan: SyslogPlan, { tag }: LogOrigin, clock: Clock): Promise<SyslogTarget> {
    const { facility, format, address } = plan
    const framed = address.transport === 'tcp+tls' && format.startsWith('rfc5424')
    return new SyslogTarget(
      await openWire(address.transport === 'local' ? localAddress() : address, clock, plan.tls),
      { facility, format, hostname: hostname(), tag, pid: process.pid },
      framed,
    )
  }

  send(message: LogMessage): Promise<void> {
    const data = syslogMessage(this.#origin, message)
    return this.#wire.send(this.#framed ? withLength(data) : data)
  }

  close(): void {
    this.#wire.close()
  }
}

function localAddress(): ServerAddress {
  const path = LOCAL_SOCKETS.find((each) => pathExists(each))
  if (path === undefined) throw new Error('Unix syslog delivery error')
  return { transport: 'unixgram', path }
}

interface SyslogOrigin {
  readonly facility: number
  readonly format: SyslogFormat
  readonly hostname: string
  readonly tag: string
  readonly pid: number
}

/** Severities of RFC 5424, table 2. */
const SEVERITIES = { stdout: 6, stderr: 3 }
const MONTHS = ['Jan', 'Feb', 'Mar', 'Apr', 'May', 'Jun', 'Jul', 'Aug', 'Sep', 'Oct', 'Nov', 'Dec']

/** Formats a message as RFC 3164, RFC 5424 or the short form for a local syslogd. It ends with a newline. */
export function syslogMessage(
  { facility, format, hostname, tag, pid }: SyslogOrigin,
  { stream, timestampNs, text }: LogMessage,
): Buffer {
  const priority = `<${facility * 8 + SEVERITIES[stream]}>`
  const head = {
    unix: () => `${priority}${localTime(timestampNs)} ${tag}[${pid}]: `,
    rfc3164: () => `${priority}${localTime(timestampNs)} ${hostname} ${tag}[${pid}]: `,
    rfc5424: () => `${priority}1 ${utcTime(timestampNs, 0)} ${hostname} ${tag} ${pid} ${tag} - `,
    rfc5424micro: () => `${priority}1 ${utcTime(timestampNs, 6)} ${hostname} ${tag} ${pid} ${tag} - `,
  }[format]()
  return Buffer.concat([Buffer.from(head), text, Buffer.from('\n')])
}

/** Adds the length before a message, as required over TLS. Source: RFC 5425, section 4.3. */
export function withLength(message: Buffer): Buffer {
  return Buffer.concat([Buffer.from(`${message.length} `), message])
}

/** Formats a time as `Jan  2 15:04:05` in the machine's time zone, because RFC 3164 has no field for the zone. */
function localTime(timestampNs: bigint): string {
  const date = new Date(Number(timestampNs / 1_000_000n))
  const two = (value: number): string => String(value).padStart(2, '0')
  return (
    `${MONTHS[date.getMonth()] ?? ''} ${String(date.getDate()).padStart(2, ' ')} ` +
    `${two(date.getHours())}:${two(date.getMinutes())}:${two(date.getSeconds())}`
  )
}

function utcTime(timestampNs: bigint, digits: 0 | 6): string {
  const whole = formatTimestampNs(timestampNs)
  return digits === 0 ? `${whole.slice(0, 19)}Z` : `${whole.slice(0, 26)}Z`
}
