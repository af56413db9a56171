/** Checks the addresses in the replies of plugins, before they reach the kernel or a container's files. */
import { invalidArgument } from '../../../shared/base/errors.ts'
import { addressPart, Prefix, type Family } from '../../../shared/ipam/index.ts'
import { text, type Shape } from '../shape.ts'

export interface HostAddress {
  readonly address: string
  readonly prefixLength: number
}

/** An empty string is read as undefined. */
export function parsed<T>(expected: string, parse: (given: string) => T | undefined): Shape<T | undefined> {
  return (value, path) => {
    const given = text(value, path)
    return given === '' ? undefined : (parse(given) ?? refuse(`${path} must be ${expected}`))
  }
}

export function required<T>(shape: Shape<T | undefined>): Shape<T> {
  return (value, path) => shape(value, path) ?? refuse(`${path} is missing`)
}

export const subnet = parsed('a subnet', (given) => Prefix.parse(given)?.text)

export const everyAddress = (family: Family): string => (family === 4 ? '0.0.0.0/0' : '::/0')

export function addressIn(...pools: readonly string[]): Shape<string | undefined> {
  return parsed(
    `an address in ${pools.join(' or ')}`,
    (given) => pools.flatMap((pool) => Prefix.parse(pool)?.member(given) ?? [])[0],
  )
}

export function cidrIn(pool: string): Shape<HostAddress | undefined> {
  return parsed(`an address in ${pool}, with a prefix length`, (given) => {
    const address = Prefix.parse(pool)?.member(addressPart(given))
    const prefixLength = Prefix.parse(given)?.length
    return address === undefined || prefixLength === undefined ? undefined : { address, prefixLength }
  })
}

/** Returns '' for a missing address. */
export function formatCidr(host: HostAddress | undefined): string {
  return host?.address ? `${host.address}/${host.prefixLength}` : ''
}

function refuse(message: string): never {
  throw invalidArgument('bad-plugin-json', message)
}
