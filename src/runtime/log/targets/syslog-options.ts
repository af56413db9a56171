/** Parses the options of the syslog driver. Pure. */
import { parseServerAddress, refuse, type Options, type ServerAddress } from '../options.ts'
import type { TlsPaths } from './wire.ts'

export type SyslogFormat = 'unix' | 'rfc3164' | 'rfc5424' | 'rfc5424micro'

export type SyslogAddress = { readonly transport: 'local' } | ServerAddress

export interface SyslogPlan {
  readonly address: SyslogAddress
  /** Facility number, 0 to 23. */
  readonly facility: number
  readonly format: SyslogFormat
  readonly tls: TlsPaths
}

export const SYSLOG_OPTIONS = [
  'syslog-address',
  'syslog-facility',
  'syslog-format',
  'syslog-tls-ca-cert',
  'syslog-tls-cert',
  'syslog-tls-key',
  'syslog-tls-skip-verify',
]

const DEFAULT_PORT = 514
/**
 * Names of the facilities, ordered by number. Source: RFC 5424, table 1. An empty entry can only be selected by its
 * number.
 */
const FACILITIES = [
  'kern',
  'user',
  'mail',
  'daemon',
  'auth',
  'syslog',
  'lpr',
  'news',
  'uucp',
  'cron',
  'authpriv',
  'ftp',
  '',
  '',
  '',
  '',
  'local0',
  'local1',
  'local2',
  'local3',
  'local4',
  'local5',
  'local6',
  'local7',
]
const FORMATS: readonly SyslogFormat[] = ['rfc3164', 'rfc5424', 'rfc5424micro']

/** @throws invalid-argument `bad-log-option` */
export function syslogPlan(options: Options): SyslogPlan {
  const ca = options['syslog-tls-ca-cert']
  const certificate = options['syslog-tls-cert']
  const key = options['syslog-tls-key']
  return {
    address: parseAddress(options['syslog-address'] ?? ''),
    facility: parseFacility(options['syslog-facility'] ?? ''),
    format: parseFormat(options['syslog-format'] ?? ''),
    tls: {
      ...(ca ? { ca } : {}),
      ...(certificate ? { certificate } : {}),
      ...(key ? { key } : {}),
      verify: options['syslog-tls-skip-verify'] === undefined,
    },
  }
}

function parseAddress(text: string): SyslogAddress {
  if (text === '') return { transport: 'local' }
  return (
    parseServerAddress(text, DEFAULT_PORT) ??
    refuse(
      `syslog-address should be in form proto://address, with udp, tcp, tcp+tls, unix or unixgram for proto, got ${text}`,
    )
  )
}

function parseFacility(text: string): number {
  if (text === '') return FACILITIES.indexOf('daemon')
  const facility = /^\d+$/.test(text) ? Number(text) : FACILITIES.indexOf(text)
  return facility >= 0 && facility < FACILITIES.length
    ? facility
    : refuse(
        `invalid syslog facility: "${text}" is neither 0 to 23 nor one of ${FACILITIES.filter((name) => name !== '').join(', ')}`,
      )
}

function parseFormat(text: string): SyslogFormat {
  if (text === '') return 'unix'
  return (
    FORMATS.find((format) => format === text) ??
    refuse(`invalid syslog format: "${text}" is not one of ${FORMATS.join(', ')}`)
  )
}
