/** Reads labels such as `traefik.http.routers.web.rule` as a tree, and tracks the unread labels. */
import { durationNs } from '../base/units.ts'
import ipaddr from 'ipaddr.js'
import { hasCode, invalidArgument } from '../base/errors.ts'

export type Labels = Readonly<Record<string, string>>

/**
 * A header name. RFC 9110 allows more characters, but real names use only these, and HAProxy needs no quotes for them.
 */
export const HEADER_NAME = /^\w[\w.-]*$/

/** Longer values are refused. The proxy's buffers could not hold a header that is made from them. */
const VALUE_LIMIT = 8_192

export const badLabel = (message: string): Error => invalidArgument('http-label', message)

/** Replaces a router, balancer or middleware whose labels are invalid. */
export interface Invalid {
  readonly problem: string
}

/** Returns the result of `read`, or the problem if a label is invalid. The other labels then count as read. */
export function attempt<T>(labels: LabelTree, read: (labels: LabelTree) => T): T | Invalid {
  try {
    return read(labels)
  } catch (error) {
    if (!hasCode(error, 'http-label')) throw error
    labels.takeUnread()
    return { problem: error.message }
  }
}

/** ipaddr.js also accepts zones, leading zeros and hexadecimal IPv4 numbers, which HAProxy refuses. */
export function isAddressRange(text: string): boolean {
  const [, address = '', prefix] = /^([^/]*)(\/(?:0|[1-9]\d*))?$/.exec(text) ?? []
  const isIpv6 = /^[\da-f:.]+$/i.test(address) && URL.canParse(`http://[${address}]`)
  return (ipaddr.IPv4.isValidFourPartDecimal(address) || isIpv6) && (prefix === undefined || ipaddr.isValidCIDR(text))
}

const firstName = (key: string): string => key.replace(/\..*/s, '')

/**
 * The labels below one prefix. Keys ignore case, as in Traefik, so callers write them in lower case.
 *
 * Every reader throws invalid-argument `http-label`, with a message that names the label.
 */
export class LabelTree {
  readonly prefix: string
  /** The word for a key in messages. */
  readonly noun: 'label' | 'option'
  /** The keys here lack the prefix. */
  readonly #values: ReadonlyMap<string, string>
  /** Full keys. All subtrees share this set. */
  readonly #unread: Set<string>
  /** The labels by their first name. Without it, reading a thousand routers would scan all labels for each. */
  #byName: ReadonlyMap<string, readonly (readonly [string, string])[]> | undefined

  private constructor(
    noun: LabelTree['noun'],
    prefix: string,
    values: ReadonlyMap<string, string>,
    unread: Set<string>,
  ) {
    this.noun = noun
    this.prefix = prefix
    this.#values = values
    this.#unread = unread
  }

  static of(labels: Labels, noun: LabelTree['noun'] = 'label'): LabelTree {
    const keys = Object.keys(labels).sort()
    const values = new Map(keys.map((key) => [key.toLowerCase(), labels[key] ?? '']))
    return new LabelTree(noun, '', values, new Set(values.keys()))
  }

  below(key: string): LabelTree {
    this.#byName ??= Map.groupBy(this.#values, ([each]) => firstName(each))
    const inside = (this.#byName.get(firstName(key)) ?? []).filter(([each]) => each.startsWith(`${key}.`))
    const values = new Map(inside.map(([each, value]) => [each.slice(key.length + 1), value]))
    return new LabelTree(this.noun, `${this.prefix}${key}.`, values, this.#unread)
  }

  keys(): readonly string[] {
    return [...this.#values.keys()]
  }

  /** Returns the names on the next level: `web` for `web.rule`. */
  names(): readonly string[] {
    return [...new Set(this.keys().map(firstName))]
  }

  /** Returns the full keys of the unread labels, and marks them as read. */
  takeUnread(): readonly string[] {
    return this.keys()
      .map((key) => this.prefix + key)
      .filter((key) => this.#unread.delete(key))
  }

  /**
   * Returns the converted value, or undefined if the label is not set.
   *
   * @throws invalid-argument `http-label` for an invalid value
   */
  read<T>(key: string, convert: (value: string) => T): T | undefined {
    const value = this.#values.get(key)
    if (value === undefined) return undefined
    this.#unread.delete(this.prefix + key)
    if (value.length > VALUE_LIMIT) throw this.invalid(key, `is longer than ${VALUE_LIMIT} characters`)
    return this.convert(key, value.trim(), convert)
  }

  /**
   * Converts a value of the label, so that an error names the label.
   *
   * @throws invalid-argument `http-label` for an invalid value
   */
  convert<T>(key: string, value: string, convert: (value: string) => T): T {
    try {
      return convert(value)
    } catch (error) {
      throw hasCode(error, 'http-label') ? this.invalid(key, `is invalid: ${error.message}`) : error
    }
  }

  invalid(key: string, why: string): Error {
    return badLabel(`${this.noun} ${this.prefix}${key} ${why}`)
  }

  /** @throws invalid-argument `http-label` always */
  missing(key: string): never {
    throw this.invalid(key, 'is missing')
  }

  /** @throws invalid-argument `http-label` for an invalid value */
  text(key: string, pattern = /^/, allowed = 'text on one line'): string | undefined {
    const value = this.read(key, (text) => text)
    if (value !== undefined && (/\p{Cc}/u.test(value) || !pattern.test(value)))
      throw this.invalid(key, `must be ${allowed}`)
    return value
  }

  /** @throws invalid-argument `http-label` for an invalid value */
  path(key: string): string | undefined {
    return this.text(key, /^\/[!-~]*$/, 'a path that starts with "/"')
  }

  /** @throws invalid-argument `http-label` for an invalid value */
  token(key: string): string | undefined {
    return this.text(key, HEADER_NAME, 'a name of letters, digits, "-", "_" and "."')
  }

  /**
   * Reads values that are separated by commas, or `key[0]`, `key[1]` and so on, which may contain commas.
   *
   * @throws invalid-argument `http-label` for an invalid value
   */
  list(key: string): readonly string[] {
    const values = (this.text(key) ?? '').split(',')
    for (let at = 0; this.#values.has(`${key}[${at}]`); at += 1) values.push(this.text(`${key}[${at}]`) ?? '')
    return values.flatMap((each) => each.trim() || [])
  }

  /**
   * Reads names of headers or cookies that are separated by commas.
   *
   * @throws invalid-argument `http-label` for an invalid value
   */
  tokens(key: string): readonly string[] {
    const names = this.list(key)
    if (names.every((name) => HEADER_NAME.test(name))) return names
    throw this.invalid(key, 'must be names of letters, digits, "-", "_" and ".", separated by commas')
  }

  /** @throws invalid-argument `http-label` for an invalid value */
  choice<const T extends string>(key: string, allowed: readonly T[]): T | undefined {
    const value = this.text(key)?.toLowerCase()
    const chosen = allowed.find((each) => each === value)
    if (value !== chosen) throw this.invalid(key, `must be one of ${allowed.join(', ')}`)
    return chosen
  }

  /** @throws invalid-argument `http-label` for an invalid value */
  flag(key: string): boolean | undefined {
    const value = this.text(key, /^(t|true|1|f|false|0|)$/i, 'true or false')
    return value === undefined ? undefined : !/^[f0]/i.test(value)
  }

  /**
   * Returns whether a section is on: by `key=true`, or by any label below it.
   *
   * @throws invalid-argument `http-label` for an invalid value
   */
  isOn(key: string): boolean {
    return this.flag(key) ?? this.below(key).keys().length > 0
  }

  /** @throws invalid-argument `http-label` for an invalid value */
  integer(key: string, least: number, most: number): number | undefined {
    const allowed = `a whole number from ${least} to ${most}`
    const value = this.text(key, /^-?\d+$/, allowed)
    if (value === undefined) return undefined
    if (Number(value) < least || Number(value) > most) throw this.invalid(key, `must be ${allowed}`)
    return Number(value)
  }

  /**
   * Reads a duration such as `1m30s`. A number without a unit means seconds.
   *
   * @throws invalid-argument `http-label` for an invalid value
   */
  durationMs(key: string): number | undefined {
    const value = this.text(key, /^(\d{1,5}|(\d{1,5}(\.\d+)?(ms|s|m|h))+)$/, 'a duration such as 500ms, 10s or 1m')
    if (value === undefined) return undefined
    const ms = Math.ceil((durationNs(/^\d+$/.test(value) ? `${value}s` : value) ?? 0) / 1e6)
    if (ms > 24 * 3_600_000) throw this.invalid(key, 'must be at most 24h')
    return ms
  }
}
