/** Reads and checks the daemon's settings for networks. */
import { isIP } from 'node:net'
import type { NetworkDefaults } from '../../api/convert/networks.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { BridgeAddressing, BridgeSettings, LocalPool } from '../../overlay/index.ts'
import { Prefix, type Family } from '../../shared/ipam/index.ts'

type Settings = ReadonlyMap<string, string | boolean | number | readonly string[]>

const EXAMPLES = { 4: '172.20.0.1/16', 6: 'fd00:20::1/64' }

const wrong = (flag: string, value: string, expected: string): Error =>
  invalidArgument('configuration', `--${flag}: "${value}" is not ${expected}`)

export function bridgeSettings(settings: Settings): BridgeSettings {
  const ipv6 = addressing(settings, 6)
  return {
    name: String(settings.get('bridge') ?? ''),
    ipv4: addressing(settings, 4),
    ...(settings.get('ipv6') === true && { ipv6 }),
    masquerade: settings.get('ip-masq') !== false,
    interContainer: settings.get('icc') !== false,
  }
}

function addressing(settings: Settings, family: Family): BridgeAddressing {
  const read = (flag: string, expected: string, familyOf: (value: string) => number | undefined): string => {
    const value = String(settings.get(flag) ?? '')
    if (value !== '' && familyOf(value) !== family) throw wrong(flag, value, `an IPv${family} ${expected}`)
    return value
  }
  const cidr = (flag: string): string =>
    read(flag, `CIDR such as ${EXAMPLES[family]}`, (value) => Prefix.parse(value)?.family)
  const suffix = family === 4 ? '' : '-v6'
  return {
    address: cidr(family === 4 ? 'bip' : 'bip6'),
    range: cidr(`fixed-cidr${suffix}`),
    gateway: read(`default-gateway${suffix}`, 'address', isIP),
  }
}

/**
 * Parses `base=CIDR,size=n`. A subnet needs at least four addresses.
 *
 * @throws invalid-argument `configuration` for a malformed value
 */
export function parseAddressPool(entry: string): LocalPool {
  const field = (name: string): string => new RegExp(`(?:^|,)${name}=([^,]*)`, 'i').exec(entry)?.[1] ?? ''
  const base = Prefix.parse(field('base'))
  const size = Number(field('size'))
  if (base !== undefined && Number.isInteger(size) && size >= base.length && size <= (base.family === 4 ? 30 : 126))
    return { base: base.text, size }
  throw invalidArgument(
    'configuration',
    `--default-address-pool: "${entry}" must be base=CIDR,size=n with n between the base's prefix length and 30 (IPv6: 126)`,
  )
}

/**
 * Parses entries of the form `driver=option=value`.
 *
 * @throws invalid-argument `configuration` for a malformed value
 */
export function parseNetworkDefaults(entries: readonly string[]): NetworkDefaults {
  const defaults = new Map<string, Readonly<Record<string, string>>>()
  for (const entry of entries) {
    const [, driver, option = '', value = ''] = /^([^=]+)=([^=]+)(?:=(.*))?$/.exec(entry) ?? []
    if (driver === undefined) throw wrong('default-network-opt', entry, 'driver=option=value')
    defaults.set(driver, { ...defaults.get(driver), [option]: value })
  }
  return defaults
}

/** @throws invalid-argument `configuration` unless the value is an IP address */
export function checkedAddress(flag: string, value: string): string {
  if (isIP(value) === 0) throw wrong(flag, value, 'an IP address')
  return value
}

/**
 * Returns a domain without spaces and without a dot at its end. `.` stands for no domain. Source: moby, opts/opts.go.
 *
 * @throws invalid-argument `configuration` for a malformed value
 */
export function checkedSearchDomain(value: string): string {
  if (value.trim() === '.') return '.'
  const domain = value.trim().replace(/\.$/, '')
  const isLabel = (label: string): boolean => /^(?!-)[a-z0-9-]+(?<!-)$/i.test(label)
  if (domain.length < 255 && /[a-z]/i.test(domain) && domain.split('.').every(isLabel)) return domain
  throw wrong('dns-search', value, 'a valid domain such as example.com, or "." for none')
}

/** Parses `--metrics-addr`: `127.0.0.1:9323`, `[::1]:9323` and `:9323`. @throws `configuration` */
export function parseMetricsAddress(address: string): { readonly host: string; readonly port: number } {
  const found = /^(\[[0-9a-fA-F:]+\]|[^:[\]]*):(\d{1,5})$/.exec(address)
  const port = Number(found?.[2] ?? Number.NaN)
  if (found?.[1] === undefined || !(port <= 65_535))
    throw invalidArgument('configuration', `--metrics-addr: "${address}" is not address:port`)
  const host = found[1].replace(/^\[|\]$/g, '')
  return { host: host === '' ? '0.0.0.0' : host, port }
}
