/**
 * Parses `--network` of containers in its short and long form, and the flags that apply to the first network. Follows
 * docker/cli, opts/network.go.
 */
import { invalidArgument } from '../../shared/base/errors.ts'
import { csvFields, flagError } from '../../shared/syntax/csv.ts'
import { givenOrNone, given, Flags, type Json } from '../parse/given-flags.ts'

interface Attachment {
  target: string
  aliases: string[]
  links: readonly string[]
  driverOpts: Record<string, string>
  ip?: string
  ip6?: string
  mac?: string
  linkLocal: string[]
  priority?: number
}

export interface ContainerNetwork {
  /** Value of HostConfig.NetworkMode. */
  readonly mode: string
  readonly endpoints: Readonly<Record<string, Json>>
}

/** @throws invalid-argument `network`, `mac-address` if the network flags are malformed or conflict */
export function networkOf(flags: Flags): ContainerNetwork {
  const texts = flags.list('network') ?? flags.list('net') ?? []
  const attachments = texts.length === 0 ? [attachmentTo('default')] : texts.map(parseAttachment)
  const [first] = attachments
  if (first === undefined) return { mode: 'default', endpoints: {} }
  applyFlags(first, flags)
  const endpoints: Record<string, Json> = {}
  for (const attachment of attachments) {
    if (attachment.target in endpoints)
      throw invalidArgument('network', `network ${JSON.stringify(attachment.target)} is specified multiple times`)
    checkUserDefined(attachment)
    if (isShared(attachment.target)) {
      if (attachments.length > 1)
        throw invalidArgument(
          'network',
          'conflicting options: cannot attach both user-defined and non-user-defined network-modes',
        )
    } else endpoints[attachment.target] = toEndpoint(attachment)
  }
  return { mode: first.target, endpoints }
}

/** Returns whether the container has no endpoint of its own in this mode. */
const isShared = (target: string): boolean => target === 'host' || target === 'none' || target.startsWith('container:')

function attachmentTo(target: string): Attachment {
  return { target, aliases: [], links: [], driverOpts: {}, linkLocal: [] }
}

function parseAttachment(text: string): Attachment {
  const attachment = attachmentTo(text)
  if (!text.includes('=')) return attachment
  attachment.target = ''
  for (const [key, value = ''] of csvFields(text)) {
    if (key === 'name') attachment.target = value
    else if (key === 'alias') attachment.aliases.push(value)
    else if (key === 'ip') attachment.ip = value
    else if (key === 'ip6') attachment.ip6 = value
    else if (key === 'mac-address') attachment.mac = value
    else if (key === 'link-local-ip') attachment.linkLocal.push(value)
    else if (key === 'gw-priority') attachment.priority = Number(value)
    else if (key === 'driver-opt') {
      const [name = '', each = ''] = value.split(/=(.*)/s)
      attachment.driverOpts[name] = each
    } else throw flagError('network', text, `invalid field key ${key}`)
  }
  if (attachment.target === '') throw flagError('network', text, 'network name/id is not specified')
  return attachment
}

function applyFlags(first: Attachment, flags: Flags): void {
  const both = (there: boolean, flag: string, what: string): void => {
    if (there)
      throw invalidArgument('network', `conflicting options: cannot specify both --${flag} and per-network ${what}`)
  }
  const aliases = flags.list('network-alias') ?? flags.list('net-alias')
  if (aliases !== undefined) {
    both(first.aliases.length > 0, 'network-alias', 'alias')
    first.aliases.push(...aliases)
  }
  const ip = flags.text('ip')
  const ip6 = flags.text('ip6')
  const mac = flags.text('mac-address')
  both(ip !== undefined && first.ip !== undefined, 'ip', 'IPv4 address')
  both(ip6 !== undefined && first.ip6 !== undefined, 'ip6', 'IPv6 address')
  both(mac !== undefined && first.mac !== undefined, 'mac-address', 'MAC address')
  if (ip !== undefined) first.ip = ip
  if (ip6 !== undefined) first.ip6 = ip6
  if (mac !== undefined) first.mac = checkedMac(mac)
  first.links = flags.list('link') ?? []
  const local = flags.list('link-local-ip')
  both(local !== undefined && first.linkLocal.length > 0, 'link-local-ip', 'link-local IP addresses')
  first.linkLocal.push(...(local ?? []))
}

function checkedMac(text: string): string {
  if (!/^([0-9a-f]{2}[:-]){5}[0-9a-f]{2}$/i.test(text))
    throw invalidArgument('mac-address', `${text} is not a valid mac address`)
  return text
}

function checkUserDefined({ target, aliases, links }: Attachment): void {
  const builtIn = isShared(target) || target === 'default' || target === 'bridge'
  if (builtIn && aliases.length > 0)
    throw invalidArgument('network', 'network-scoped aliases are only supported for user-defined networks')
  if (target !== 'default' && target !== 'bridge' && isShared(target) && links.length > 0)
    throw invalidArgument('network', 'links are only supported for user-defined networks')
}

function toEndpoint(attachment: Attachment): Json {
  const { target, aliases, links, driverOpts, ip, ip6, mac, linkLocal, priority } = attachment
  const named = target !== 'default' && target !== 'bridge'
  return given({
    IPAMConfig: givenOrNone({
      IPv4Address: ip,
      IPv6Address: ip6,
      LinkLocalIPs: linkLocal.length > 0 ? linkLocal : undefined,
    }),
    Aliases: aliases.length > 0 ? aliases : undefined,
    Links: named && links.length > 0 ? links : undefined,
    MacAddress: mac,
    DriverOpts: Object.keys(driverOpts).length > 0 ? driverOpts : undefined,
    GwPriority: priority,
  })
}
