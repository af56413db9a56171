/**
 * Quotes text for HAProxy. Labels are hostile input: their text must pass through this file before it reaches the
 * configuration. The exception is text that the label parser has restricted to letters, digits and harmless characters.
 *
 * Source: HAProxy 2.6 configuration manual, section 2.2.
 */
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'

/** The length of `::ffff:0:0/96`. */
const MAPPED_PREFIX_BITS = 96

/** Returns the text as one word of a line. */
export function word(text: string): string {
  assert(!/\p{Cc}/u.test(text), 'the label parser refuses control characters')
  return `'${text.replaceAll("'", String.raw`'\''`)}'`
}

/** Returns the text for use inside a log format, where "%" starts a variable. */
export const literal = (text: string): string => text.replaceAll('%', '%%')

/** Returns the text as an argument of a converter. The whole expression must still pass through `word`. */
export const argument = (text: string): string => `"${text.replaceAll(/["\\]/g, '\\$&')}"`

/** Limits the backtracking of a user's pattern, so that no request keeps a thread busy. PCRE gives up at the limit. */
export const bounded = (pattern: string): string => `(*LIMIT_MATCH=100000)${pattern}`

/** Returns a condition that compares a sample with a value. */
export function matches(sample: string, method: string, value: string): string {
  // HAProxy takes a closing brace for the end of the condition even inside quotes, and an empty word for the line's
  // end.
  if (value === '}') return matches(sample, 'reg', method === 'beg' ? '^[}]' : '^[}]$')
  if (value === '') return `{ ${sample} -m len 0 }`
  return `{ ${sample} -m ${method} -- ${word(method === 'ip' ? toAddressPattern(value) : value)} }`
}

/**
 * Returns the pattern for an address or a range of addresses. HAProxy lets an IPv4 pattern also match 6to4 addresses
 * (`2002:a09:909::1`) and `::10.9.9.9`. In its IPv4-mapped form, it matches only IPv4 and IPv4-mapped addresses.
 */
function toAddressPattern(range: string): string {
  if (range.includes(':')) return range
  const [address = '', bits = '32'] = range.split('/')
  return `::ffff:${address}/${MAPPED_PREFIX_BITS + Number(bits)}`
}

/** Returns the lines of an ACL that holds if the sample is an address in one of the ranges. */
export function addressAcl(name: string, sample: string, ranges: readonly string[]): readonly string[] {
  return ranges.map((range) => `acl ${name} ${sample} -m ip ${word(toAddressPattern(range))}`)
}

/** Returns the path of one of the proxy's own sockets. */
export const socketFile = (name: string): string => `${name}.sock`

export const isSet = (variable: string): string => `{ var(${variable}) -m found }`

/** Returns a short name that depends on the content alone. */
export const fingerprint = (content: string): string => hash('sha256', content).slice(0, 20)
