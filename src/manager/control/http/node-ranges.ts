/**
 * Warns about lists of trusted addresses that contain a node. A container that calls another node's proxy arrives with
 * the address of its own node, so such a list trusts every container there.
 */
import ipaddr from 'ipaddr.js'
import type { Route } from '../../../shared/http-routes/index.ts'
import { httpListeners } from '../../http-routes/http-services.ts'
import type { ReadView } from '../../store/contract.ts'

type Address = ipaddr.IPv4 | ipaddr.IPv6

export function warnOfAllowedNodes(view: ReadView, routes: readonly Route[]): readonly string[] {
  const nodes = listBorrowedAddresses(view)
  const warnings = routes.flatMap(({ source, middlewares }) => {
    // With a strategy, the list applies to a header, which only trusted proxies may set.
    const lists = middlewares
      .filter((each) => each.kind === 'allowClients')
      .filter(({ strategy }) => strategy === undefined)
    const passed = lists.map(({ ranges }) => ranges.find((range) => containsAny(range, nodes)))
    if (passed.length === 0 || passed.includes(undefined)) return []
    return `${source.name}: the ipallowlist range ${passed.join(', ')} contains a node, so that node's containers pass it too`
  })
  return [...new Set(warnings)]
}

export function warnOfTrustedNodes(view: ReadView): readonly string[] {
  const nodes = listBorrowedAddresses(view)
  return (httpListeners(view)?.trustedProxies ?? [])
    .filter((range) => containsAny(range, nodes))
    .map(
      (range) =>
        `the trusted proxies ${range} include a node, so that node's containers can claim any visitor's address`,
    )
}

export function isNodeAddress(view: ReadView, address: string): boolean {
  return containsAny(address, listNodeAddresses(view))
}

/** Returns none for a single node, whose proxy sees the containers' own addresses. */
function listBorrowedAddresses(view: ReadView): readonly Address[] {
  return view.count('node') < 2 ? [] : listNodeAddresses(view)
}

function listNodeAddresses(view: ReadView): readonly Address[] {
  return [...view.list('node')]
    .flatMap(({ status, description }) => [
      status?.address ?? '',
      description?.dataPathAddress ?? '',
      ...(description?.addresses?.values ?? []),
    ])
    .filter((text) => ipaddr.isValid(text))
    .map((text) => ipaddr.process(text))
    .filter((address) => address.range() !== 'loopback')
}

/** @param range a valid address or subnet */
function containsAny(range: string, addresses: readonly Address[]): boolean {
  const hostBits = range.includes(':') ? 128 : 32
  const [base, bits] = ipaddr.parseCIDR(range.includes('/') ? range : `${range}/${hostBits}`)
  return addresses.some((address) => address.kind() === base.kind() && address.match(base, bits))
}
