/** Builds the messages that add and delete routes and routing rules (rtnetlink(7)). */
import type { RouteOptions, RuleOptions } from '../model/links.ts'
import { addressBytes, familyOf } from './addresses.ts'
import { AF_INET, AF_INET6 } from './libc.ts'
import { MessageWriter, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE } from './netlink.ts'
import * as n from './rtnetlink-numbers.ts'

/** The header has one byte for the table. An attribute has the whole number. */
const shortTable = (table: number): number => (table < 256 ? table : 0)

/** A deletion matches a route of any origin, even a route that the kernel has added. */
export function routeMessage(change: 'add' | 'delete', route: RouteOptions, linkIndex: number): MessageWriter {
  const { destination, gateway, type, table = n.RT_TABLE_MAIN } = route
  const [address = '', length = '0'] = destination.split('/')
  const isNew = change === 'add'
  const scope = type === 'local' ? n.RT_SCOPE_HOST : gateway === '' ? n.RT_SCOPE_LINK : n.RT_SCOPE_UNIVERSE
  const message = isNew
    ? new MessageWriter(n.RTM_NEWROUTE, NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE)
    : new MessageWriter(n.RTM_DELROUTE, NLM_F_ACK)
  message
    .u8(familyOf(`${destination}${gateway}`))
    .u8(Number(length))
    .u16(0)
    .u8(shortTable(table))
  message.u8(isNew ? n.RTPROT_STATIC : 0).u8(isNew ? scope : n.RT_SCOPE_NOWHERE)
  message
    .u8(type === undefined ? n.RTN_UNICAST : n.ROUTE_TYPES[type][0])
    .u32(route.onLink === true ? n.RTNH_F_ONLINK : 0)
  if (address !== '') message.attr(n.RTA_DST, addressBytes(address))
  if (gateway !== '') message.attr(n.RTA_GATEWAY, addressBytes(gateway))
  message.attrU32(n.RTA_OIF, linkIndex).attrU32(n.RTA_TABLE, table)
  if (route.metric !== undefined) message.attrU32(n.RTA_PRIORITY, route.metric)
  return message
}

export function ruleMessage(change: 'add' | 'delete', rule: RuleOptions): MessageWriter {
  const { table, mark, mask, priority = table } = rule
  const source = addressBytes(rule.source ?? '')
  const message =
    change === 'add'
      ? new MessageWriter(n.RTM_NEWRULE, NLM_F_ACK | NLM_F_CREATE | (rule.isCopy === true ? 0 : NLM_F_EXCL))
      : new MessageWriter(n.RTM_DELRULE, NLM_F_ACK)
  message
    .u8(rule.ipv6 === true ? AF_INET6 : AF_INET)
    .u8(0)
    .u8(8 * source.length)
    .u8(0)
  message.u8(shortTable(table)).u16(0).u8(n.FR_ACT_TO_TBL).u32(0)
  message.attrU32(n.FRA_PRIORITY, priority).attrU32(n.FRA_TABLE, table)
  if (source.length > 0) message.attr(n.FRA_SRC, source)
  if (mark !== 0) message.attrU32(n.FRA_FWMARK, mark)
  if (mask !== undefined) message.attrU32(n.FRA_FWMASK, mask)
  // systemd-networkd deletes the rules that it does not know, except rules that are marked as the kernel's.
  if (change === 'add' && rule.priority !== undefined) message.attrU8(n.FRA_PROTOCOL, n.RTPROT_KERNEL)
  return message
}
