/** Reads flags by name, and leaves out those that were not given. */
import type { OptionValues } from '../command.ts'
import { parseDuration, parseSize } from '../values.ts'
import { flagError } from '../../shared/syntax/csv.ts'

export type Json = Record<string, unknown>

/** Reads flags by their name with dashes. The methods return undefined for a flag that was not given. */
export class Flags {
  readonly #values: OptionValues

  constructor(values: OptionValues) {
    this.#values = values
  }

  #raw(name: string): OptionValues[string] {
    return this.#values[name.replace(/-([a-z0-9])/g, (_whole, letter: string) => letter.toUpperCase())]
  }

  text(name: string): string | undefined {
    const value = this.#raw(name)
    return typeof value === 'string' ? value : undefined
  }

  flag(name: string): boolean | undefined {
    const value = this.#raw(name)
    return typeof value === 'boolean' ? value : undefined
  }

  list(name: string): readonly string[] | undefined {
    const value = this.#raw(name)
    return Array.isArray(value) ? (value as readonly string[]) : undefined
  }

  /** @throws invalid-argument `flag-value` */
  integer(name: string): number | undefined {
    const text = this.text(name)
    if (text === undefined) return undefined
    if (!/^-?\d+$/.test(text)) throw flagError(name, text, 'an integer is expected')
    return Number(text)
  }

  /** @throws invalid-argument `flag-value` */
  decimal(name: string): number | undefined {
    const text = this.text(name)
    if (text === undefined) return undefined
    if (!/^(\d+\.?\d*|\.\d+)$/.test(text))
      throw flagError(
        name,
        text,
        name.endsWith('-ratio')
          ? `strconv.ParseFloat: parsing ${JSON.stringify(text)}: invalid syntax`
          : `failed to parse ${text} as a rational number`,
      )
    return Number(text)
  }

  duration(name: string): number | undefined {
    const text = this.text(name)
    return text === undefined ? undefined : parseDuration(name, text)
  }

  bytes(name: string): number | undefined {
    const text = this.text(name)
    return text === undefined ? undefined : parseSize(name, text)
  }
}

/** Removes keys whose value is undefined. */
export function given(entries: Json): Json {
  return Object.fromEntries(Object.entries(entries).filter(([, value]) => value !== undefined))
}

/**
 * Removes keys whose value is undefined. Returns undefined when no keys are left, so that the engine uses its defaults.
 */
export function givenOrNone(entries: Json): Json | undefined {
  const found = given(entries)
  return Object.keys(found).length === 0 ? undefined : found
}
