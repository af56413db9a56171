/**
 * Expands variables, quotes and escapes in a word.
 *
 * Source: Dockerfile reference, "Environment replacement"; POSIX shell, "Parameter Expansion".
 */
import { Allowance } from '../base/allowance.ts'
import { invalidArgument } from '../base/errors.ts'
import { Glob } from '../base/glob.ts'
import { rawWords, type Escape } from './words.ts'

/**
 * Limits a value's length: repeating `ENV A=$A$A` would otherwise fill the memory. Linux does not pass variables above
 * 128 KiB to programs.
 */
const MAX_VALUE_LENGTH = 1 << 20

export type VariableLookup = (name: string) => string | undefined

/** Limit for the characters that the expansions of one instruction produce or compare: some tenths of a second. */
const MAX_WORK = 8 << 20
/** Preparing a pattern costs this much for each of its characters. */
const PATTERN_WORK = 64

/** Returns the limit for the work of all expansions in one instruction. */
export function instructionAllowance(): Allowance {
  return new Allowance(MAX_WORK, () => bad('the instruction is too large after variable substitution'))
}

/** Limits nested substitutions such as `${a:-${b:-${c…}}}`. No real Dockerfile nests this deeply. */
const DEEPEST_NESTING = 100

/**
 * Expands one word. Removes quotes and replaces `$name`, `${name}`, `${name:-word}`, `${name:+word}`, `${name:?word}`,
 * `${name#pattern}`, `${name%pattern}` and `${name/pattern/word}`.
 *
 * @throws invalid-argument `bad-substitution`
 */
export function expandWord(
  text: string,
  escape: Escape,
  lookup: VariableLookup,
  work = instructionAllowance(),
): string {
  const value = new Expansion(text, { escape, lookup, work, hasQuotes: true }, 0).whole()
  if (value.length > MAX_VALUE_LENGTH)
    throw bad(`a value has more than ${MAX_VALUE_LENGTH} characters after variable substitution`)
  return value
}

/** Expands a here-document of COPY or ADD like a word, but its quotes are text. */
export function expandDocument(text: string, lookup: VariableLookup, work: Allowance): string {
  return new Expansion(text, { escape: '\\', lookup, work, hasQuotes: false }, 0).whole()
}

/** Expands words like `expandWord`. Spaces in an unquoted value separate further words, as in `EXPOSE $PORTS`. */
export function expandWords(
  text: string,
  escape: Escape,
  lookup: VariableLookup,
  work = instructionAllowance(),
): readonly string[] {
  return rawWords(text, escape).flatMap((word) => {
    const value = expandWord(word, escape, lookup, work)
    return /["']/.test(word) ? [value] : value.split(/\s+/).filter((part) => part !== '')
  })
}

const bad = (message: string): Error => invalidArgument('bad-substitution', message)

/** A variable, or a parameter of a shell such as `$1` and `$$`. Those are never set. */
const NAME = /^(?:\d+|[-@*#?$!]|[\p{L}\p{Nd}_]+)/u

interface Rules {
  readonly escape: Escape
  readonly lookup: VariableLookup
  readonly work: Allowance
  readonly hasQuotes: boolean
  /** True in a pattern, where `\*` differs from `*`. */
  readonly keepsEscapes?: boolean
}

class Expansion {
  readonly #text: string
  readonly #rules: Rules
  readonly #depth: number
  #at = 0

  constructor(text: string, rules: Rules, depth: number) {
    if (depth > DEEPEST_NESTING) throw bad('substitutions are nested too deeply')
    this.#text = text
    this.#rules = rules
    this.#depth = depth
  }

  whole(): string {
    const { escape, work, hasQuotes } = this.#rules
    work.spend(this.#text.length)
    let result = ''
    while (this.#at < this.#text.length) {
      const character = this.#text[this.#at] ?? ''
      if (hasQuotes && character === "'") result += this.#singleQuoted()
      else if (hasQuotes && character === '"') result += this.#doubleQuoted()
      else if (character === '$') result += this.#dollar()
      else if (character === escape) result += this.#escaped()
      else {
        result += character
        this.#at += 1
      }
    }
    return result
  }

  #escaped(): string {
    const next = this.#text[this.#at + 1] ?? ''
    this.#at += 2
    return this.#rules.keepsEscapes === true ? this.#rules.escape + next : next
  }

  #singleQuoted(): string {
    const end = this.#text.indexOf("'", this.#at + 1)
    if (end === -1) throw bad('unexpected end of statement while looking for matching single-quote')
    const inner = this.#text.slice(this.#at + 1, end)
    this.#at = end + 1
    return inner
  }

  #doubleQuoted(): string {
    let result = ''
    this.#at += 1
    while (this.#at < this.#text.length) {
      const character = this.#text[this.#at] ?? ''
      if (character === '"') {
        this.#at += 1
        return result
      }
      if (character === '$') result += this.#dollar()
      else if (character === this.#rules.escape) {
        const next = this.#text[this.#at + 1] ?? ''
        // Before any other character the escape is kept, as in a shell.
        result += next === '"' || next === '$' || next === this.#rules.escape ? next : `${this.#rules.escape}${next}`
        this.#at += 2
      } else {
        result += character
        this.#at += 1
      }
    }
    throw bad('unexpected end of statement while looking for matching double-quote')
  }

  #dollar(): string {
    if (this.#text[this.#at + 1] === '{') return this.#braces()
    const [name] = NAME.exec(this.#text.slice(this.#at + 1)) ?? []
    this.#at += 1 + (name?.length ?? 0)
    return name === undefined ? '$' : (this.#valueOf(name) ?? '')
  }

  #valueOf(name: string): string | undefined {
    const value = this.#rules.lookup(name)
    this.#rules.work.spend(value?.length ?? 0)
    return value
  }

  #braces(): string {
    const inner = this.#betweenBraces()
    const [name = ''] = NAME.exec(inner) ?? []
    if (name === '') throw bad(`syntax error: bad substitution: \${${inner}}`)
    return this.#modified(name, inner.slice(name.length), inner)
  }

  /** Returns the text between the braces. A brace in quotes or of an inner substitution does not end it. */
  #betweenBraces(): string {
    const start = this.#at + 2
    let open = 1
    let quote = ''
    for (let at = start; at < this.#text.length; at += 1) {
      const character = this.#text[at]
      if (character === this.#rules.escape && quote !== "'") at += 1
      else if (character === quote) quote = ''
      else if (quote !== '') continue
      else if (this.#rules.hasQuotes && (character === '"' || character === "'")) quote = character
      else if (character === '$' && this.#text[at + 1] === '{') open += 1
      else if (character === '}') open -= 1
      if (open > 0) continue
      this.#at = at + 1
      return this.#text.slice(start, at)
    }
    throw bad("syntax error: missing '}'")
  }

  #modified(name: string, modifier: string, inner: string): string {
    const value = this.#valueOf(name)
    const [, colon = '', sign = '', word = ''] = /^(:?)([-+?])([\s\S]*)$/.exec(modifier) ?? []
    const isSet = value !== undefined && !(colon === ':' && value === '')
    if (modifier === '') return value ?? ''
    if (sign === '-') return isSet ? value : this.#inner(word)
    if (sign === '+') return isSet ? this.#inner(word) : ''
    if (sign === '?') {
      if (isSet) return value
      throw bad(
        `${name}: ${this.#inner(word) || (colon === ':' ? 'is not allowed to be empty' : 'is not allowed to be unset')}`,
      )
    }
    return this.#applyPattern(value ?? '', modifier, inner)
  }

  #inner(word: string, keepsEscapes = false): string {
    return new Expansion(word, { ...this.#rules, keepsEscapes }, this.#depth + 1).whole()
  }

  #applyPattern(value: string, modifier: string, inner: string): string {
    const [, trim = '', pattern = ''] = /^(##?|%%?)([\s\S]*)$/.exec(modifier) ?? []
    if (trim !== '') return trimmed(value, trim, this.#pattern(pattern), this.#rules.work)
    const [, all = '', from = '', to = ''] = /^\/(\/?)((?:\\.|[^/\\])+)(?:\/([\s\S]*))?$/.exec(modifier) ?? []
    if (from === '') throw bad(`unsupported modifier (${modifier.slice(0, 2)}) in substitution: \${${inner}}`)
    const replacement = this.#inner(to, true)
    return new Glob(this.#pattern(from), { slashes: true }).replace(value, replacement, all === '/', this.#rules.work)
  }

  #pattern(word: string): string {
    const pattern = this.#inner(word, true)
    this.#rules.work.spend(PATTERN_WORK * pattern.length)
    // Unlike a shell, BuildKit has no sets of characters here.
    return pattern.replaceAll(/\\.|\[/gs, (found) => (found === '[' ? '\\[' : found))
  }
}

/** Removes the matching start (`#`) or end (`%`) of a value: the shortest match for one sign, the longest for two. */
function trimmed(value: string, sign: string, pattern: string, work: Allowance): string {
  const backwards = sign.startsWith('%')
  const text = backwards ? reversed(value) : value
  const rest = text.slice(
    new Glob(pattern, { slashes: true, backwards }).ends(text, 0, work).at(sign.length === 1 ? 0 : -1) ?? 0,
  )
  return backwards ? reversed(rest) : rest
}

const reversed = (text: string): string => text.split('').reverse().join('')
