/** The kinds of rows in the table of service options (`options.ts`). */
import type { OptionSpec } from '../command.ts'
import { toFlag } from '../flags/index.ts'
import type { Flags } from '../parse/given-flags.ts'
import { parsePairs } from '../values.ts'
import type { FileIdLookup } from './values.ts'

/** The command line, and functions that resolve the names in it. */
export interface Input {
  readonly command: 'create' | 'update'
  readonly flags: Flags
  readonly env: NodeJS.ProcessEnv
  readonly lookup: FileIdLookup
  /** Returns the value by which the spec refers to a network. */
  network(nameOrId: string): Promise<string>
}

/** One field of the Engine API's ServiceSpec, with the flags that set it. */
export interface OptionRow {
  readonly path: readonly string[]
  readonly create: readonly OptionSpec[]
  readonly update: readonly OptionSpec[]
  /** Returns or resolves with the field's new value. Undefined leaves the field as it is. */
  value(input: Input, before: unknown): unknown
}

/** Puts rows below an object of the spec, such as `TaskTemplate.Placement`. */
export function under(prefix: string, rows: readonly OptionRow[]): readonly OptionRow[] {
  return rows.map((row) => ({ ...row, path: [...prefix.split('.'), ...row.path] }))
}

/** Offers a row's flags in one of the two commands only. */
export function only(command: Input['command'], row: OptionRow): OptionRow {
  return { ...row, create: [], update: [], [command]: row[command] }
}

/** A field that is computed from several flags, or from its previous value. */
export function computed(field: string, options: readonly OptionSpec[], value: OptionRow['value']): OptionRow {
  return { path: field.split('.'), create: options, update: options, value }
}

/**
 * Maps the placeholder of a flag, such as `bytes` in `--shm-size <bytes>`, to the method of `Flags` that parses the
 * value. With any other placeholder, the value stays a text.
 */
const PARSERS: Readonly<Record<string, keyof Flags>> = {
  bool: 'flag',
  int: 'integer',
  uint: 'integer',
  float: 'decimal',
  duration: 'duration',
  bytes: 'bytes',
}

interface SingleOptions extends Pick<OptionSpec, 'choices'> {
  /** Replaces the placeholder's parser. Called only if the flag is given. */
  readonly parse?: (text: string, flag: string, flags: Flags) => unknown
}

/** A flag with one value. Its placeholder selects the parser: `--shm-size <bytes>` accepts `64m`. */
export function single(field: string, usage: string, help: string, { parse, ...more }: SingleOptions = {}): OptionRow {
  const { long, value } = toFlag({ flags: usage, help })
  return computed(field, [{ flags: usage, help, ...(value === 'bool' && { bool: true }), ...more }], ({ flags }) => {
    const text = flags.text(long)
    return parse && text !== undefined ? parse(text, long, flags) : flags[PARSERS[value] ?? 'text'](long)
  })
}

/**
 * Returns `--name` for `create`, and `--name-add` and `--name-rm` for `update`.
 *
 * @param what completes the help texts "Add …" and "Remove …", for example `a label (key=value)`. The text for
 *   `-rm` omits the part in parentheses
 */
function repeatable(field: string, usage: string, what: string): Omit<OptionRow, 'value'> & { readonly name: string } {
  const name = toFlag({ flags: usage, help: '' }).long
  const option = (flag: string, help: string): OptionSpec => ({
    flags: `${flag} <${name}>`,
    list: true,
    help,
  })
  return {
    name,
    path: field.split('.'),
    create: [option(usage, `Add ${what}`)],
    update: [
      option(`--${name}-add`, `Add or update ${what}`),
      option(`--${name}-rm`, `Remove ${what.replace(/ \(.*/, '')}`),
    ],
  }
}

/** Returns `key` for `key=value` and for `key`. */
export const keyOfPair = (text: string): string => text.replace(/=.*/s, '')

/**
 * A repeatable flag with `key=value` pairs. A key that is both removed and added gets the new value.
 *
 * @param parseKey converts a value of `-rm` to a key
 */
export function pairs(
  field: string,
  usage: string,
  what: string,
  parseKey = (text: string): string => text,
): OptionRow {
  const { name, ...row } = repeatable(field, usage, what)
  return {
    ...row,
    value({ command, flags }, before) {
      const added = flags.list(command === 'create' ? name : `${name}-add`)
      const removed = flags.list(`${name}-rm`)?.map(parseKey)
      if (!added && !removed) return undefined
      const kept = Object.entries(before ?? {}).filter(([key]) => !removed?.includes(key))
      return { ...Object.fromEntries(kept), ...parsePairs(added) }
    },
  }
}

type Parser<T> = (text: string, flag: string, input: Input) => T | readonly T[] | Promise<T>

export interface Items<T> {
  /** Converts one value of the flag to one or more items. */
  readonly parse: Parser<T>
  /** Identifies an item: `-rm` removes the items with a key, and `-add` replaces them. Default: the item's text. */
  readonly key?: (item: T) => unknown
  /** Converts a value of `-rm` to keys. Default: the value is the key. */
  readonly parseKey?: Parser<string>
  /** If set, `-rm` uses this instead of `key`. Returns the items that remain after removing `text`. */
  readonly without?: (items: readonly T[], text: string) => readonly T[]
  /** If set, `-add` uses this instead of `key` to find the items that a new item replaces. */
  readonly addKey?: (item: T) => unknown
  /** Sorts the items of a new service. */
  readonly order?: (left: T, right: T) => number
}

export const TEXTS: Items<string> = { parse: (text) => text }

/** A repeatable flag that fills a list. */
export function list<T>(field: string, usage: string, what: string, items: Items<T>): OptionRow {
  const { name, ...row } = repeatable(field, usage, what)
  const { parse, key = String, addKey = key, parseKey = TEXTS.parse, order = () => 0 } = items
  const without: Items<T>['without'] = items.without ?? ((all, text) => all.filter((item) => key(item) !== text))
  return {
    ...row,
    async value(input, before) {
      const old = (before ?? []) as readonly T[]
      const added = await parseAll(input, input.command === 'create' ? name : `${name}-add`, parse)
      const removed = await parseAll(input, `${name}-rm`, parseKey)
      if (added.length === 0 && removed.length === 0) return undefined
      if (input.command === 'create') return [...old, ...added.sort(order)]
      const replaced = new Set(added.map((item) => addKey(item)))
      return [...removed.reduce(without, old).filter((item) => !replaced.has(addKey(item))), ...added]
    },
  }
}

async function parseAll<T>(input: Input, flag: string, parse: Parser<T>): Promise<T[]> {
  const parsed = await Promise.all((input.flags.list(flag) ?? []).map(async (text) => parse(text, flag, input)))
  return parsed.flat() as T[]
}
