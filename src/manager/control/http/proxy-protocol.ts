/**
 * Checks who may send the PROXY protocol, and so claim any visitor's address. No container may.
 *
 * A container calls another node with an address of its own node, and the managers do not know all of those. So subnets
 * are refused. A container that calls its own node with a balancer's address is stopped there
 * (src/overlay/rules/host.ts).
 */
import { isIP } from 'node:net'
import ipaddr from 'ipaddr.js'
import type { ReadView } from '../../store/contract.ts'
import { isNodeAddress } from './node-ranges.ts'
import { badField } from '../../../shared/validation/bad-field.ts'

const FIELD = 'ProxyProtocolFrom'
/** Each address costs a rule in the kernel. */
const MAX_SENDERS = 64

/** Returns the addresses in their usual form. @throws invalid-argument */
export function parseProxySenders(view: ReadView, texts: readonly string[]): readonly string[] {
  if (texts.length > MAX_SENDERS) throw badField(FIELD, `${FIELD} must have at most ${MAX_SENDERS} addresses`)
  return [...new Set(texts.map((text) => parseSender(view, text)))]
}

function parseSender(view: ReadView, text: string): string {
  const isAddress = isIP(text) !== 0 && !text.includes('%')
  if (!isAddress) {
    const advice = 'name each address of the load balancer'
    throw badField(FIELD, `${FIELD} must be single IP addresses, not ${JSON.stringify(text)}: ${advice}`)
  }
  const address = ipaddr.process(text)
  if (['loopback', 'unspecified'].includes(address.range()) || isNodeAddress(view, address.toString()))
    throw badField(FIELD, `${FIELD} must not name a node: ${describeRisk(text)}`)
  return address.toString()
}

/** A node may get the address of a balancer that no longer exists. */
export function warnOfSendingNodes(view: ReadView): readonly string[] {
  return (view.cluster()?.http?.proxyProtocolFrom ?? [])
    .filter((address) => isNodeAddress(view, address))
    .map((address) => `--proxy-protocol-from names a node: ${describeRisk(address)}`)
}

const describeRisk = (address: string): string => `the containers on ${address} could claim any visitor's address`
