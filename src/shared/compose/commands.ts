/** Splits `command` and `entrypoint` as Docker Compose does (mattn/go-shellwords 1.0.14). No shell runs them. */
import { errorAt } from './errors.ts'

/** An escaped character, a substitution that stays as it is written, or any other character. */
const TOKEN = /\\[^]?|`[^`]*`|\$\([^()]*\)|[^]/y
const IN_SINGLE_QUOTES = /[^']+|'/y
const IN_DOUBLE_QUOTES = /\\[^]?|[^"\\]+|"/y
const ESCAPES: Readonly<Record<string, string>> = { '\\n': '\n', '\\t': '\t' }

interface SplitCommand {
  readonly words: readonly string[]
  readonly isCut: boolean
}

/**
 * Returns the words before the first operator of the shell, such as `&&`. `docker stack deploy` passes the operator and
 * the rest to the program as arguments.
 *
 * @param place for the error, which does not show the text. That may have a password
 * @throws invalid-argument `compose-file`
 */
export function splitCommand(text: string, place: string): SplitCommand {
  const words: string[] = []
  let word: string | undefined
  let quote = ''
  let at = 0
  while (at < text.length) {
    const pattern = quote === '' ? TOKEN : quote === '"' ? IN_DOUBLE_QUOTES : IN_SINGLE_QUOTES
    pattern.lastIndex = at
    const [token = ''] = pattern.exec(text) ?? []
    if (quote === '' && /^[;&|<>]$/.test(token)) {
      // In `2>log`, the number belongs to the operator.
      if (token === '>' && /^\d+$/.test(word ?? '')) word = undefined
      break
    }
    at += token.length
    if (token === quote) {
      quote = ''
    } else if (quote === '' && /^['"]$/.test(token)) {
      quote = token
      word ??= ''
    } else if (quote === '' && /^\s$/.test(token)) {
      if (word !== undefined) words.push(word)
      word = undefined
    } else {
      const isEscape = quote !== "'" && token.startsWith('\\')
      word = (word ?? '') + (isEscape ? (ESCAPES[token] ?? token.slice(1)) : token)
    }
  }
  if (quote !== '') {
    const advice = 'if the quote is in the value of a variable, write the command as a list'
    throw errorAt(place, `${place} has a quote that is not closed; ${advice}`)
  }
  return { words: word === undefined ? words : [...words, word], isCut: at < text.length }
}

/** Returns the words of a command in either form. @throws see `splitCommand` */
export const toWords = (
  command: string | readonly string[] | undefined,
  place: string,
): readonly string[] | undefined => (typeof command === 'string' ? splitCommand(command, place).words : command)
