/** Converts addresses between text and the bytes of netlink and socket calls. */
import { formatAddress, parseAddress } from '../../shared/ipam/cidr.ts'
import { formatAddress6, isIpv6Text, parseAddress6 } from '../../shared/ipam/ipv6.ts'
import { AF_INET, AF_INET6 } from './libc.ts'

export const NO_BYTES = Buffer.alloc(0)

export function macBytes(text: string): Buffer {
  return Buffer.from(text.replaceAll(':', ''), 'hex')
}

export function macText(data: Buffer | undefined): string {
  return data === undefined ? '' : [...data].map((byte) => byte.toString(16).padStart(2, '0')).join(':')
}

export const familyOf = (address: string): number => (isIpv6Text(address) ? AF_INET6 : AF_INET)

export function addressBytes(text: string): Buffer {
  if (isIpv6Text(text)) return Buffer.from((parseAddress6(text) ?? 0n).toString(16).padStart(32, '0'), 'hex')
  const value = parseAddress(text)
  if (value === undefined) return NO_BYTES
  const data = Buffer.alloc(4)
  data.writeUInt32BE(value)
  return data
}

export function addressText(data: Buffer | undefined): string {
  if (data?.length === 16) return formatAddress6(BigInt(`0x${data.toString('hex')}`))
  return data?.length === 4 ? formatAddress(data.readUInt32BE(0)) : ''
}
