/** Parses the values of log options, with Docker's error messages. Pure. */
import { isIPv6 } from 'node:net'
import { invalidArgument, unlessMalformed } from '../../shared/base/errors.ts'
import { sizeBytes } from '../../shared/base/units.ts'

export type Options = Readonly<Record<string, string>>

/** Limit for `max-file`: reading a log looks for each of its files. */
const MOST_FILES = 9999

/**
 * Rejects a log option.
 *
 * @throws invalid-argument `bad-log-option`
 */
export function refuse(message: string): never {
  throw invalidArgument('bad-log-option', message)
}

/**
 * Parses a size in bytes. Returns undefined for `-1`, which means no limit.
 *
 * @throws invalid-argument `bad-log-option` for an invalid value
 */
export function parseBytes(option: string, size: string | undefined): number | undefined {
  if (size === undefined || size === '-1') return undefined
  const bytes = sizeBytes(size)
  if (bytes === undefined) return refuse(`invalid size for log option ${option}: "${size}"`)
  return bytes > 0 ? bytes : refuse(`${option} must be a positive number`)
}

/** @throws invalid-argument `bad-log-option` for an invalid value */
export function parseFiles(option: string, text: string): number {
  if (!/^\d+$/.test(text)) return refuse(`invalid value for log option ${option}: "${text}"`)
  const files = Number(text)
  if (files < 1) return refuse(`${option} cannot be less than 1`)
  return files > MOST_FILES ? refuse(`${option} cannot be more than ${MOST_FILES}`) : files
}

/** @throws invalid-argument `bad-log-option` for an invalid value */
export function parseFlag(option: string, text: string): boolean {
  if (['1', 't', 'T', 'TRUE', 'true', 'True'].includes(text)) return true
  if (['0', 'f', 'F', 'FALSE', 'false', 'False'].includes(text)) return false
  return refuse(`invalid value for log option ${option}: "${text}"`)
}

/** @throws invalid-argument `bad-log-option` for an invalid value */
export function parsePattern(option: string, options: Options): RegExp | undefined {
  const text = options[option]
  if (!text) return undefined
  return (
    unlessMalformed(() => new RegExp(text)) ?? refuse(`invalid regular expression for log option ${option}: "${text}"`)
  )
}

export type ServerAddress =
  | { readonly transport: 'unix' | 'unixgram'; readonly path: string }
  | { readonly transport: 'udp' | 'tcp' | 'tcp+tls'; readonly host: string; readonly port: number }

/** Parses `transport://host[:port]` or `transport:///path`. Returns undefined for anything else. */
export function parseServerAddress(text: string, defaultPort?: number): ServerAddress | undefined {
  const local = /^(unix|unixgram):\/\/(\/.+)$/.exec(text)
  if (local) return { transport: local[1] === 'unix' ? 'unix' : 'unixgram', path: local[2] ?? '' }
  const [, transport, bracketed, name, digits] =
    /^(udp|tcp|tcp\+tls):\/\/(?:\[([0-9a-f:.]+)\]|([^:/[\]]+))(?::(\d+))?\/?$/i.exec(text) ?? []
  const port = Number(digits ?? defaultPort ?? 0)
  if (transport === undefined || port < 1 || port > 65_535 || (bracketed !== undefined && !isIPv6(bracketed)))
    return undefined
  return { transport: transport.toLowerCase() as 'udp' | 'tcp' | 'tcp+tls', host: bracketed ?? name ?? '', port }
}
