/** Sends lines to a syslog server over a Unix socket, UDP, TCP or TLS. */
import { existsSync } from 'node:fs'
import { hostname } from 'node:os'
import type { Clock } from '../../../base/clock.ts'
import type { ServerAddress } from '../options.ts'
import type { LogMessage, LogOrigin, LogTarget } from './contract.ts'
import { syslogMessage, withLength, type SyslogOrigin } from './syslog-message.ts'
import type { SyslogPlan } from './syslog-options.ts'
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
  const path = LOCAL_SOCKETS.find((each) => existsSync(each))
  if (path === undefined) throw new Error('Unix syslog delivery error')
  return { transport: 'unixgram', path }
}
