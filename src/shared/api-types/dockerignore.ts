/**
 * Reads `.dockerignore` files, which exclude files from a build context. Clients apply them to the contexts that they
 * send, and the engine to the contexts that it fetches itself.
 *
 * Source: Docker's build documentation, "dockerignore files".
 */
import { Allowance } from '../base/allowance.ts'
import { splitCleanPath } from '../base/clean-path.ts'
import { invalidArgument } from '../base/errors.ts'
import { Glob } from '../base/glob.ts'
import { hasInvalidBytes, invalidEncoding, splitLines } from '../base/text.ts'

interface Rule {
  readonly glob: Glob
  /** True for `!pattern`, which includes again what earlier patterns excluded. */
  readonly keeps: boolean
  /** The deepest directory that contains all possible matches. It ends before the first wildcard. */
  readonly root: string
}

/**
 * Limit for all patterns together. A character takes about 300 bytes of memory. For comparison, a long real
 * `.dockerignore` has 10,000 characters.
 */
const MAX_CHARACTERS = 128 << 10
/**
 * Limit for matching one path against all patterns. This many comparisons of characters take tens of milliseconds. A
 * file with 500 `**` patterns needs about 200,000.
 */
const MAX_COMPARISONS = 2_000_000

const tooComplex = (): Error =>
  invalidArgument('bad-pattern', 'the patterns that exclude files are too many or too complex')

export class IgnoreRules {
  readonly #rules: readonly Rule[]

  /** @throws invalid-argument `bad-pattern` */
  constructor(text: string) {
    this.#rules = parsePatterns(text).map(toRule)
  }

  /**
   * Returns whether a path is excluded. The last rule that matches the path, or a directory above it, decides.
   *
   * @param path relative, with slashes
   * @throws invalid-argument `bad-pattern`
   */
  excludes(path: string): boolean {
    const work = new Allowance(MAX_COMPARISONS, tooComplex)
    let excluded = false
    for (const { glob, keeps } of this.#rules)
      if (excluded === keeps && glob.ends(path, 0, work).some((end) => end === path.length || path[end] === '/'))
        excluded = !keeps
    return excluded
  }

  /** Returns whether an excluded directory may still contain included files. */
  mayKeepBelow(directory: string): boolean {
    return this.#rules.some(
      ({ keeps, root }) =>
        keeps && (root === '' || root.startsWith(`${directory}/`) || `${directory}/`.startsWith(`${root}/`)),
    )
  }
}

/** Returns the patterns of a `.dockerignore` file, for another program that applies them. */
export function ignorePatterns(text: string): readonly string[] {
  return parsePatterns(text).map(({ keeps, pattern }) => `${keeps ? '!' : ''}${pattern}`)
}

interface Pattern {
  readonly keeps: boolean
  readonly pattern: string
}

function parsePatterns(text: string): readonly Pattern[] {
  const characters = new Allowance(MAX_CHARACTERS, tooComplex)
  return splitLines(text.replace(/^\uFEFF/, '')).flatMap((line) => {
    const found = parsePattern(line)
    for (const { pattern } of found) characters.spend(pattern.length + 1)
    return found
  })
}

function parsePattern(line: string): readonly Pattern[] {
  if (line.startsWith('#')) return []
  // Such a pattern would not match its file, which may be a secret.
  if (hasInvalidBytes(line)) throw invalidEncoding('.dockerignore')
  const text = line.trim()
  const keeps = text.startsWith('!')
  // The root itself cannot be excluded.
  const pattern = splitCleanPath(keeps ? text.slice(1).trim() : text).join('/')
  return pattern === '' ? [] : [{ keeps, pattern }]
}

/**
 * In Docker, `**` stands for whole directories, also without a slash after it. The exception is a suffix such as
 * `**.log`.
 */
function withWholeDirectories(pattern: string): string {
  const isSuffix = /^\*\*[^*?[\]\\]*$/.test(pattern)
  return isSuffix ? pattern : pattern.replaceAll(/\*\*(?=[^/])/g, '**/')
}

function toRule({ keeps, pattern }: Pattern): Rule {
  const named = pattern.split('/')
  const wild = named.findIndex((part) => /[*?[\\]/.test(part))
  return {
    glob: new Glob(withWholeDirectories(pattern), { directories: true }),
    keeps,
    root: (wild === -1 ? named : named.slice(0, wild)).join('/'),
  }
}
