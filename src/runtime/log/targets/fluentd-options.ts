/** Reads the options of the log driver `fluentd`. */
import { parseFlag, parseServerAddress, refuse, type Options, type ServerAddress } from '../options.ts'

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
