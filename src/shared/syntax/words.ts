/** Splits a command into words like a shell (google/shlex), with quotes and backslashes, but without expansion. */
import { flagError } from './csv.ts'

/**
 * Splits a text into words.
 *
 * @param flag name of the flag, for errors
 * @throws invalid-argument `flag-value`
 */
export function splitWords(text: string, flag: string): readonly string[] {
  const words: string[] = []
  let word = ''
  let started = false
  let quote = ''
  for (let at = 0; at < text.length; at += 1) {
    const char = text[at] ?? ''
    if (char === '\\' && quote !== "'") {
      at += 1
      word += text[at] ?? ''
      started = true
    } else if (quote !== '') {
      if (char === quote) quote = ''
      else word += char
    } else if (char === '"' || char === "'") {
      quote = char
      started = true
    } else if (/\s/.test(char)) {
      if (started) words.push(word)
      word = ''
      started = false
    } else {
      word += char
      started = true
    }
  }
  if (quote !== '') throw flagError(flag, text, 'EOF found when expecting closing quote')
  return started ? [...words, word] : words
}
