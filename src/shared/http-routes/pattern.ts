/**
 * Checks the regular expressions in labels. Traefik has the syntax of RE2, and the proxy runs PCRE2 on bytes. This file
 * accepts the syntax that both interpret alike, and lookaheads. So the proxy never sees a pattern that it cannot
 * compile.
 *
 * Sources: https://github.com/google/re2/wiki/Syntax, pcre2pattern(3), pcre2limits(3).
 */
import { hasCode } from '../base/errors.ts'
import { badLabel } from './label-tree.ts'

export interface Pattern {
  /** In the syntax of PCRE2. It can be put into a group. */
  readonly source: string
  /** About how many bytes PCRE2 needs for it. It copies a group for each counted repetition. */
  readonly bytes: number
}

/** PCRE2 allows 64 KB and 250 levels, and RE2 1,000 repetitions. */
const SIZE_LIMIT_BYTES = 32_768
const NESTING_LIMIT = 32
const REPETITION_LIMIT = 1_000
const CLASS_BYTES = 36
const GROUP_BYTES = 12

const CHARACTER = String.raw`\\x[\da-fA-F]{2}|\\[afnrt]|\\[ -/:-@[-\x60{-~]`
const POSIX_CLASS = String.raw`\[:\^?(?:alnum|alpha|ascii|blank|cntrl|digit|graph|lower|print|punct|space|upper|word|xdigit):\]`
const FLAGS = '(?:[imsU]+(?:-[imsU]+)?|-[imsU]+)'

const TOKENS = {
  quoted: /\\Q(.*?)(?:\\E|$)/sy,
  repetition: /(?:[*+?]|\{(\d+)(?:,(\d*))?\})\??/y,
  /** These cannot be repeated. */
  position: new RegExp(String.raw`[$^|]|\\[AbBz]|\(\?${FLAGS}\)`, 'y'),
  open: new RegExp(String.raw`\((?:\?(?:[=!]|${FLAGS}?:|P?<([A-Za-z_]\w{0,31})>)|(?![?*]))`, 'y'),
  close: /\)/y,
  class: /\[\^?/y,
  special: new RegExp(String.raw`\.|\\[dDsSwW]|${CHARACTER}`, 'y'),
  literal: /[^(\\]/uy,
  set: new RegExp(String.raw`\\[dDsSwW]|${POSIX_CLASS}`, 'y'),
  member: new RegExp(String.raw`${CHARACTER}|(?!\[:|\\)[ -~]`, 'y'),
  range: /-(?!\])/y,
  classEnd: /\]/y,
}

/** Returns a regular expression that matches the text literally. */
export const escapePattern = (text: string): string => text.replaceAll(/[$()*+.?[\\\]^{|}]/g, '\\$&')

/** @throws invalid-argument `http-label` */
export function parsePattern(text: string): Pattern {
  return new PatternParser(text).sequence(0)
}

/** Returns about how many bytes PCRE2 needs for the `source` of a pattern. */
export function patternBytes(source: string): number {
  try {
    return parsePattern(source).bytes
  } catch (error) {
    // The source is a little larger and deeper than the text from which it was made.
    if (hasCode(error, 'http-label')) return SIZE_LIMIT_BYTES
    throw error
  }
}

class PatternParser {
  #text: string
  #at = 0
  readonly #names = new Set<string>()

  constructor(text: string) {
    this.#text = text
  }

  /** Reads up to the end of the text, or of the group if `depth` is above 0. */
  sequence(depth: number): Pattern {
    if (depth > NESTING_LIMIT) throw this.#invalid(`is nested more than ${NESTING_LIMIT} times`)
    let source = ''
    let bytes = 0
    while (this.#at < this.#text.length && (depth === 0 || this.#text[this.#at] !== ')')) {
      const quoted = this.#take('quoted')
      if (quoted) {
        this.#text = escapePattern(quoted[1] ?? '') + this.#text.slice(this.#at)
        this.#at = 0
        continue
      }
      const position = this.#take('position')?.[0]
      const next = position === undefined ? this.#repeated(this.#atom(depth)) : { source: position, bytes: 3 }
      source += next.source
      bytes += next.bytes
      if (bytes > SIZE_LIMIT_BYTES) throw this.#invalid('is too large; repeat groups less often')
    }
    return { source, bytes }
  }

  #atom(depth: number): Pattern {
    if (this.#take('repetition')) throw this.#invalid('has a repetition of nothing')
    if (this.#take('close')) throw this.#invalid('has a ")" without a "("')
    const open = this.#take('open')
    if (open) return this.#group(open, depth)
    const start = this.#take('class')?.[0]
    if (start !== undefined) return { source: `${start}${this.#members()}]`, bytes: CLASS_BYTES }
    const special = this.#take('special')?.[0]
    if (special !== undefined) return { source: special, bytes: 2 }
    const [literal] = this.#take('literal') ?? this.#unsupported()
    // A repetition must apply to all bytes of a character.
    return literal <= '~' ? { source: escapePattern(literal), bytes: 2 } : { source: `(?:${literal})`, bytes: 20 }
  }

  #group([open, name]: RegExpExecArray, depth: number): Pattern {
    if (name !== undefined && this.#names.has(name)) throw this.#invalid(`has two groups named ${name}`)
    if (name !== undefined) this.#names.add(name)
    const { source, bytes } = this.sequence(depth + 1)
    if (!this.#take('close')) throw this.#invalid('has a "(" without a ")"')
    return { source: `${open}${source})`, bytes: bytes + GROUP_BYTES }
  }

  #repeated(atom: Pattern): Pattern {
    const repetition = this.#take('repetition')
    if (!repetition) return atom
    const least = Number(repetition[1] ?? 1)
    const most = repetition[2] ? Number(repetition[2]) : least
    if (least > most || most > REPETITION_LIMIT)
      throw this.#invalid(`must repeat from a lower to a higher number, up to ${REPETITION_LIMIT}`)
    const copies = atom.source.startsWith('(') ? Math.max(most, 1) : 1
    return { source: atom.source + repetition[0], bytes: copies * (atom.bytes + GROUP_BYTES) }
  }

  /** Reads a class after its `[`. Punctuation gets a backslash: `[\w-.]` and `[:a:]` are valid only in RE2. */
  #members(): string {
    let source = ''
    do {
      if (this.#at === this.#text.length) throw this.#invalid('has a "[" without a "]"')
      const set = this.#take('set')?.[0]
      const first = set ?? this.#member()
      const last = set === undefined && this.#take('range') ? this.#member() : first
      if (toCode(first) > toCode(last)) throw this.#invalid('has a range that ends before it starts')
      source += first === last ? first : `${first}-${last}`
    } while (!this.#take('classEnd'))
    return source
  }

  #member(): string {
    const [member] = this.#take('member') ?? this.#unsupported()
    return /^\W$/.test(member) ? `\\${member}` : member
  }

  #take(kind: keyof typeof TOKENS): RegExpExecArray | null {
    TOKENS[kind].lastIndex = this.#at
    const token = TOKENS[kind].exec(this.#text)
    this.#at += token?.[0].length ?? 0
    return token
  }

  #unsupported(): never {
    const found = JSON.stringify(this.#text.slice(this.#at, this.#at + 4))
    throw this.#invalid(`has ${found}; use RE2's syntax, with only ASCII in classes and without \\p`)
  }

  #invalid(why: string): Error {
    return badLabel(`the regular expression ${why}`)
  }
}

const CONTROL_CODES: Readonly<Record<string, number>> = { '\\a': 7, '\\t': 9, '\\n': 10, '\\f': 12, '\\r': 13 }

/** Returns the byte that a member of a class stands for. */
const toCode = (member: string): number =>
  member.startsWith('\\x')
    ? parseInt(member.slice(2), 16)
    : (CONTROL_CODES[member] ?? member.charCodeAt(member.length - 1))
