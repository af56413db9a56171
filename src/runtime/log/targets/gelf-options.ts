/** Reads the options of the log driver `gelf`. */
import { parseServerAddress, refuse, type Options, type ServerAddress } from '../options.ts'

/** The `gelf-tcp-*` options have no effect: the forwarder retries until the line is sent. */
export const GELF_OPTIONS = [
  'gelf-address',
  'gelf-compression-type',
  'gelf-compression-level',
  'gelf-tcp-max-reconnect',
  'gelf-tcp-reconnect-delay',
]

export interface GelfPlan {
  readonly address: ServerAddress
  /** Only datagrams are compressed. */
  readonly compression: 'gzip' | 'zlib' | 'none'
  readonly level: number
}

/** @throws invalid-argument `bad-log-option` */
export function gelfPlan(options: Options): GelfPlan {
  const { 'gelf-compression-type': compression = 'gzip', 'gelf-compression-level': level = '1' } = options
  const text = options['gelf-address'] ?? refuse('gelf-address is a required parameter')
  const address = parseServerAddress(text)
  if (address?.transport !== 'udp' && address?.transport !== 'tcp')
    return refuse(`gelf-address must be udp://host:port or tcp://host:port, got ${text}`)
  if (address.transport === 'tcp' && Object.keys(options).some((name) => name.startsWith('gelf-compression-')))
    refuse('compression is only supported on UDP')
  if (compression !== 'gzip' && compression !== 'zlib' && compression !== 'none')
    return refuse(`gelf-compression-type must be gzip, zlib or none, got ${compression}`)
  if (!/^(-1|\d)$/.test(level)) refuse(`gelf-compression-level must be from -1 to 9, got ${level}`)
  return { address, compression, level: Number(level) }
}
