/** Reads typed values from a service's labels. Every error names the label and the allowed values. */
import { invalidArgument } from '../base/errors.ts'
import { durationNs } from '../base/units.ts'

/** Longer than any valid value. It limits the work of the parsers. */
const MAX_VALUE_LENGTH = 256

export class LabelReader {
  readonly #labels: Readonly<Record<string, string>>

  constructor(labels: Readonly<Record<string, string>>) {
    this.#labels = labels
  }

  /** Returns the names that are `prefix` or start with `prefix.`. */
  under(prefix: string): readonly string[] {
    return Object.keys(this.#labels).filter((name) => name === prefix || name.startsWith(`${prefix}.`))
  }

  /**
   * Refuses misspelled labels, which would otherwise have no effect without anyone noticing.
   * @throws invalid-argument `bad-label`
   */
  allowOnly(prefix: string, suffixes: readonly string[]): void {
    const known = suffixes.map((suffix) => prefix + suffix)
    const unknown = this.under(prefix).find((name) => !known.includes(name))
    if (unknown !== undefined) throw badLabel(unknown, `unknown label; use ${known.join(', ')}`)
  }

  /** @throws invalid-argument `bad-label` */
  text(name: string): string | undefined {
    const text = this.#labels[name]
    if ((text?.length ?? 0) > MAX_VALUE_LENGTH) throw badLabel(name, `longer than ${MAX_VALUE_LENGTH} characters`)
    return text
  }

  /**
   * Returns undefined if the label is absent. Throws if `parse` returns undefined.
   *
   * @throws invalid-argument `bad-label` if the value is invalid or too long
   */
  read<T>(name: string, expected: string, parse: (text: string) => T | undefined): T | undefined {
    const text = this.text(name)
    if (text === undefined) return undefined
    const value = parse(text)
    if (value === undefined) throw badLabel(name, `invalid value "${text}"; use ${expected}`)
    return value
  }

  /** @throws invalid-argument `bad-label` if the value is invalid or too long */
  count(name: string, least: number): number | undefined {
    return this.read(name, `a whole number from ${least} to 99999`, (text) =>
      /^(0|[1-9]\d{0,4})$/.test(text) && Number(text) >= least ? Number(text) : undefined,
    )
  }

  /**
   * Reads a boolean as Go does. An absent label is false.
   *
   * @throws invalid-argument `bad-label` if the value is invalid or too long
   */
  flag(name: string): boolean {
    const parse = (text: string): boolean | undefined =>
      /^(1|t|true|0|f|false)$/i.test(text) ? /^[1t]/i.test(text) : undefined
    return this.read(name, 'true or false', parse) ?? false
  }
}

export function badLabel(name: string, problem: string): Error {
  return invalidArgument('bad-label', `label ${name}: ${problem}`, { facts: { field: `Labels.${name}` } })
}

export const PERIOD = 'a duration from 1s to 8760h, such as 5m'

/** Parses a `PERIOD`. The loops look at a service once per second, so they could not meet a shorter period. */
export function periodMs(text: string): number | undefined {
  const ms = Math.round((durationNs(text) ?? 0) / 1e6)
  return ms >= 1_000 && ms <= 8_760 * 3_600_000 ? ms : undefined
}
