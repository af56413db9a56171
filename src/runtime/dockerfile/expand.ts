/**
 * Expands variables, quotes and escapes in a word.
 *
 * Source: Dockerfile reference, "Environment replacement"; POSIX shell, "Parameter Expansion".
 */
import { Allowance } from '../../shared/base/allowance.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { Glob } from '../../shared/base/glob.ts'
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
  return new Expansion(text, escape, lookup, work, 0).whole()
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

function checkLength(value: string): void {
  if (value.length > MAX_VALUE_LENGTH)
    throw bad(`a value has more than ${MAX_VALUE_LENGTH} characters after variable substitution`)
}

class Expansion {
  readonly #text: string
  readonly #escape: Escape
  readonly #lookup: VariableLookup
  readonly #work: Allowance
  readonly #depth: number
  #at = 0

  constructor(text: string, escape: Escape, lookup: VariableLookup, work: Allowance, depth: number) {
    if (depth > DEEPEST_NESTING) throw bad('substitutions are nested too deeply')
    this.#text = text
    this.#escape = escape
    this.#lookup = lookup
    this.#work = work
    this.#depth = depth
  }

  whole(): string {
    this.#work.spend(this.#text.length)
    let result = ''
    while (this.#at < this.#text.length) {
      const character = this.#text[this.#at] ?? ''
      if (character === "'") result += this.#singleQuoted()
      else if (character === '"') result += this.#doubleQuoted()
      else if (character === '$') result += this.#dollar()
      else if (character === this.#escape) result += this.#escaped()
      else {
        result += character
        this.#at += 1
      }
      checkLength(result)
    }
    return result
  }

  /** Reads an escaped character. An escape at the end of the text is kept. */
  #escaped(): string {
    const next = this.#text[this.#at + 1]
    this.#at += 2
    return next ?? this.#escape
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
      else if (character === this.#escape) {
        const next = this.#text[this.#at + 1] ?? ''
        // Before any other character the escape is kept, as in a shell.
        result += next === '"' || next === '$' || next === this.#escape ? next : `${this.#escape}${next}`
        this.#at += 2
      } else {
        result += character
        this.#at += 1
      }
      checkLength(result)
    }
    throw bad('unexpected end of statement while looking for matching double-quote')
  }

  #dollar(): string {
    if (this.#text[this.#at + 1] === '{') return this.#braces()
    const [name] = /^(?:[A-Za-z_]\w*|[0-9@*#])/.exec(this.#text.slice(this.#at + 1)) ?? []
    this.#at += 1 + (name?.length ?? 0)
    return name === undefined ? '$' : (this.#valueOf(name) ?? '')
  }

  #valueOf(name: string): string | undefined {
    const value = this.#lookup(name)
    this.#work.spend(value?.length ?? 0)
    return value
  }

  #braces(): string {
    const inner = this.#betweenBraces()
    const [name = ''] = /^(?:[A-Za-z_]\w*|[0-9@*#])/.exec(inner) ?? []
    if (name === '') throw bad(`syntax error: bad substitution: \${${inner}}`)
    return this.#modified(name, inner.slice(name.length), inner)
  }

  /** Returns the text between the braces. Inner braces are matched in pairs. */
  #betweenBraces(): string {
    const start = this.#at + 2
    let open = 1
    for (let at = start; at < this.#text.length; at += 1) {
      const character = this.#text[at]
      if (character === this.#escape) at += 1
      else if (character === '{') open += 1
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

  #inner(word: string): string {
    return new Expansion(word, this.#escape, this.#lookup, this.#work, this.#depth + 1).whole()
  }

  #applyPattern(value: string, modifier: string, inner: string): string {
    const [, trim = '', pattern = ''] = /^(##?|%%?)([\s\S]*)$/.exec(modifier) ?? []
    if (trim !== '') return trimmed(value, trim, this.#pattern(pattern), this.#work)
    const [, all = '', from = '', to = ''] = /^\/(\/?)((?:\\.|[^/\\])+)(?:\/([\s\S]*))?$/.exec(modifier) ?? []
    if (from === '') throw bad(`unsupported modifier (${modifier.slice(0, 2)}) in substitution: \${${inner}}`)
    const replacement = this.#inner(to)
    return new Glob(this.#pattern(from), { slashes: true }).replace(value, replacement, all === '/', this.#work)
  }

  #pattern(word: string): string {
    const pattern = this.#inner(word)
    this.#work.spend(PATTERN_WORK * pattern.length)
    return pattern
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
