/** Finds the address of the host at which a port is published, if the user has limited it to an address or subnet. */
import { Prefix } from '../../shared/ipam/index.ts'
import { ALIAS_PREFIX } from '../model/names.ts'
import type { Observation } from '../model/steps.ts'

/** Returns the host's addresses, except on the plane's own links. */
export function ownAddresses({ links, addresses }: Observation): readonly string[] {
  const ofPlane = new Set(links.filter(({ alias }) => alias.startsWith(`${ALIAS_PREFIX} `)).map(({ index }) => index))
  return addresses.filter(({ index }) => !ofPlane.has(index)).map(({ address }) => address)
}

/** Returns the host's addresses that another machine could connect to. */
export function routableAddresses(observation: Observation): readonly string[] {
  return ownAddresses(observation).filter((address) => !/^(127\.|169\.254\.|::1$|fe80:)/.test(address))
}

/**
 * Returns the first of the host's addresses that matches, or undefined.
 *
 * @param requested an IPv4 address or subnet
 */
export function addressWithin(requested: string, own: readonly string[]): string | undefined {
  // All addresses of 127.0.0.0/8 are local, but the loopback lists only one.
  if (/^127\.[\d.]+$/.test(requested)) return requested
  const subnet = Prefix.parse(requested.includes('/') ? requested : `${requested}/32`)
  return own.find((address) => subnet?.member(address) !== undefined)
}
