/** List filters of the Engine API. A match must satisfy every key, and at least one value of each key. */
import type { ListRequest } from '../../../proto/gen/control.ts'
import { invalidArgument } from '../../shared/base/errors.ts'

export class ListFilters {
  readonly #values: ReadonlyMap<string, readonly string[]>

  /** @throws invalid-argument `bad-filter` for an unknown key */
  constructor(request: ListRequest, known: readonly string[]) {
    this.#values = new Map(Object.entries(request.filters).map(([key, { values }]) => [key, values]))
    for (const key of this.#values.keys()) {
      if (!known.includes(key))
        throw invalidArgument('bad-filter', `invalid filter '${key}'`, { facts: { filter: key } })
    }
  }

  values(key: string): readonly string[] {
    return this.#values.get(key) ?? []
  }

  has(key: string): boolean {
    return this.values(key).length > 0
  }

  /** Returns true if the key has no values or one of them equals the text. */
  matches(key: string, text: string): boolean {
    return !this.has(key) || this.values(key).includes(text)
  }

  /** Returns true if the key has no values or the text begins with one of them. */
  begins(key: string, text: string): boolean {
    return !this.has(key) || this.values(key).some((value) => text.startsWith(value))
  }

  /** Matches values of the form `key` or `key=value`. As in swarm, all of them must match. */
  labels(key: string, labels: Readonly<Record<string, string>>): boolean {
    return this.values(key).every((filter) => {
      const at = filter.indexOf('=')
      const name = at < 0 ? filter : filter.slice(0, at)
      if (!Object.hasOwn(labels, name)) return false
      return at < 0 || filter.slice(at + 1) === '' || labels[name] === filter.slice(at + 1)
    })
  }
}
