/**
 * Matches shell patterns and `.dockerignore` patterns. The time grows only with the lengths of the pattern and the
 * text. With regular expressions, a pattern with ten stars and a long name could block a thread for years. Both can
 * come from an untrusted user.
 */
import type { Allowance } from './allowance.ts'
import { invalidArgument } from './errors.ts'

export interface GlobOptions {
  /** `*` and `?` also match slashes. */
  readonly slashes?: boolean
  /** The rules of `.dockerignore`: `**` matches any number of directories, and `[!a]` is not a negation. */
  readonly directories?: boolean
  /** Matches texts that are written backwards. */
  readonly backwards?: boolean
}

interface GlobToken {
  readonly matches: (character: string) => boolean
  /** True when the step can match any number of characters, including none. */
  readonly repeats: boolean
  /** Steps that can follow this one without reading a character, as distances from this step. */
  readonly free: readonly number[]
}

/** The maximum length of a path in Linux. */
const MAX_PATTERN_LENGTH = 4_096
/** Limits the time of one search. */
const MAX_REQUIRED_LENGTH = 16

export class Glob {
  readonly #steps: readonly GlobToken[]
  /** For each step, the steps that can be reached from it without reading a character. The step itself comes first. */
  readonly #reached: readonly (readonly number[])[]
  /** The pattern itself, if it has no special characters. */
  readonly #literal: string | undefined
  /** A text that each match contains. Most paths lack it, and the search for it is much faster than the steps. */
  readonly #required: string
  /**
   * For each step, the value of `#turn` when it was last reached. `#turn` counts the calls of `#after`, so one call
   * never adds a step twice.
   */
  readonly #seen: Float64Array
  #turn = 0

  /** @throws invalid-argument `bad-pattern` */
  constructor(pattern: string, options: GlobOptions = {}) {
    if (pattern.length > MAX_PATTERN_LENGTH)
      throw invalidArgument('bad-pattern', `a pattern has more than ${MAX_PATTERN_LENGTH} characters`)
    const steps = parseSteps(pattern, options)
    this.#steps = options.backwards === true ? steps.reverse() : steps
    this.#reached = [...this.#steps.keys(), this.#steps.length].map((index) => this.#reachedFrom(index))
    this.#literal = /[*?[\\]/.test(pattern) || options.backwards === true ? undefined : pattern
    this.#required = options.directories === true && options.backwards !== true ? findRequiredText(pattern) : ''
    this.#seen = new Float64Array(this.#steps.length + 1)
  }

  matches(text: string): boolean {
    return this.ends(text).at(-1) === text.length
  }

  /**
   * Returns the end positions of all matches that start at `from`, in ascending order.
   *
   * @param work is charged one unit for each comparison of a character
   */
  ends(text: string, from = 0, work?: Allowance): readonly number[] {
    work?.spend(this.#literal?.length ?? 1)
    if (this.#literal !== undefined) return text.startsWith(this.#literal, from) ? [from + this.#literal.length] : []
    if (this.#required !== '' && !text.includes(this.#required, from)) {
      work?.spend(text.length - from)
      return []
    }
    const ends: number[] = []
    let current = this.#reached[0] ?? []
    for (let at = from; current.length > 0; at += 1) {
      if (current.includes(this.#steps.length)) ends.push(at)
      if (at === text.length) break
      work?.spend(current.length)
      current = this.#after(current, text[at] ?? '')
    }
    return ends
  }

  /** Returns the steps that can follow the current ones after reading a character. */
  #after(current: readonly number[], character: string): readonly number[] {
    const next: number[] = []
    this.#turn += 1
    for (const index of current) {
      const step = this.#steps[index]
      if (step?.matches(character) !== true) continue
      for (const reached of this.#reached[step.repeats ? index : index + 1] ?? []) {
        if (this.#seen[reached] === this.#turn) continue
        this.#seen[reached] = this.#turn
        next.push(reached)
      }
    }
    return next
  }

  /**
   * Replaces the first match, or all matches, by `replacement`. If several matches have the same start, replaces the
   * longest. Only for patterns whose stars match slashes.
   */
  replace(text: string, replacement: string, all: boolean, work?: Allowance): string {
    const star = this.#steps.findIndex(({ repeats }) => repeats)
    const head = this.#steps.slice(0, star)
    const reachesStar = (from: number): boolean =>
      star !== -1 && head.every(({ matches }, index) => matches(text[from + index] ?? ''))
    let result = ''
    for (let at = 0; at < text.length;) {
      const end = this.ends(text, at, work).at(-1) ?? at
      if (end > at) {
        work?.spend(replacement.length)
        result += replacement
        at = end
        if (!all) return result + text.slice(at)
      } else {
        // The pattern matches up to its first star, so the part after the star matches nowhere in the rest of the text.
        // A later start cannot match either.
        if (reachesStar(at)) return result + text.slice(at)
        result += text[at] ?? ''
        at += 1
      }
    }
    return result
  }

  #reachedFrom(start: number): readonly number[] {
    const reached = new Set([start])
    // The loop also visits the steps that it adds.
    for (const index of reached) for (const distance of this.#steps[index]?.free ?? []) reached.add(index + distance)
    return [...reached]
  }
}

const TOKENS = /(\*\*\/)|\*+|\?|\\([\s\S])|\[([!^]?)((?:\\.|[^\]\\]){1,256})\]|[\s\S]/g

const one = (matches: GlobToken['matches']): GlobToken => ({ matches, repeats: false, free: [] })
const many = (matches: GlobToken['matches']): GlobToken => ({ matches, repeats: true, free: [1] })
const isAny = (): boolean => true
const isSlash = (character: string): boolean => character === '/'
const isNoSlash = (character: string): boolean => character !== '/'
/** Continues with the next step, or skips the next two steps. */
const FORK: GlobToken = { matches: () => false, repeats: false, free: [1, 3] }

function parseSteps(pattern: string, { slashes = false, directories = false }: GlobOptions): GlobToken[] {
  const matchesWildcard = slashes ? isAny : isNoSlash
  // Several `**/` in a row match the same as one, but would take longer.
  const text = directories ? pattern.replaceAll(/(?:\*\*\/)+/g, '**/') : pattern
  return [...text.matchAll(TOKENS)].flatMap(([token, above, escaped, negation = '', set]): readonly GlobToken[] => {
    if (above !== undefined)
      return directories ? [FORK, many(isAny), one(isSlash)] : [many(matchesWildcard), one(isSlash)]
    if (token.startsWith('*')) return [many(directories && token.length > 1 ? isAny : matchesWildcard)]
    if (token === '?') return [one(matchesWildcard)]
    if (set !== undefined) return [one(parseSet(set, negation, directories))]
    return [one((character) => character === (escaped ?? token))]
  })
}

/** Returns the first plain text of a pattern that starts with `**`, whose steps would have to read the whole path. */
function findRequiredText(pattern: string): string {
  return /^\*\*[*?/]*([^*?[\\]*)/.exec(pattern)?.[1]?.slice(0, MAX_REQUIRED_LENGTH) ?? ''
}

function parseSet(set: string, negation: string, directories: boolean): GlobToken['matches'] {
  const sign = negation === '!' && !directories ? '^' : negation
  try {
    const expression = new RegExp(`^[${sign}${set.replaceAll('[', '\\[')}]$`, 's')
    return (character) => expression.test(character)
  } catch (cause) {
    throw invalidArgument('bad-pattern', `syntax error in pattern: [${negation}${set}]`, { cause })
  }
}
