/** Splits an instruction into words, following a Dockerfile's quotes and escapes. */
import { unlessMalformed } from '../base/errors.ts'

export type Escape = '\\' | '`'

/**
 * Returns the words as written, with quotes and escapes. Expansion removes them later. Stops after `maxWords` words.
 */
export function rawWords(text: string, escape: Escape, maxWords = Infinity): readonly string[] {
  const words: string[] = []
  let word = ''
  let quote = ''
  for (let at = 0; at < text.length && words.length < maxWords; at += 1) {
    const character = text[at] ?? ''
    if (quote === '' && /\s/.test(character)) {
      if (word !== '') words.push(word)
      word = ''
      continue
    }
    word += character
    // Single quotes disable escapes.
    if (character === escape && quote !== "'" && at + 1 < text.length) {
      at += 1
      word += text[at] ?? ''
    } else if (quote === '' && (character === '"' || character === "'")) quote = character
    else if (character === quote) quote = ''
  }
  if (word !== '') words.push(word)
  return words
}

/** Removes the quotes and escapes of a flag, or of the name of a here-document. Variables stay as they are. */
export function unquote(word: string, escape: Escape): string {
  let result = ''
  let quote = ''
  for (let at = 0; at < word.length; at += 1) {
    const character = word[at] ?? ''
    if (character === escape) {
      at += 1
      result += word[at] ?? ''
    } else if (quote === '' && (character === '"' || character === "'")) quote = character
    else if (character === quote) quote = ''
    else result += character
  }
  return result
}

/** Parses the JSON form of an instruction. Returns undefined for any other text, which is then a shell command. */
export function jsonList(text: string): readonly string[] | undefined {
  if (!text.trimStart().startsWith('[')) return undefined
  return unlessMalformed(() => {
    const value: unknown = JSON.parse(text)
    return Array.isArray(value) && value.every((entry) => typeof entry === 'string') ? value : undefined
  })
}

/** Parses a JSON list, or words separated by spaces. */
export function parseList(text: string): readonly string[] {
  return jsonList(text) ?? text.split(/\s+/).filter((word) => word !== '')
}
