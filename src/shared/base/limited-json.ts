/**
 * Parses JSON from a stranger. A limit in bytes is not enough: 16 MiB hold five million empty objects, which take
 * `JSON.parse` seconds and hundreds of megabytes.
 */
import { resourceExhausted } from './errors.ts'

/** More than twice as many as the list of a project's files can have. */
const DEFAULT_MAX_VALUES = 500_000
const [QUOTE, BACKSLASH, OPEN_BRACE, OPEN_BRACKET] = Buffer.from('"\\{[')

/**
 * @param maxValues limits the objects, arrays and strings, including keys. Numbers are cheap, and do not count.
 * @throws resource-exhausted `too-many-values`; a SyntaxError
 */
export function parseLimitedJson(json: Buffer, maxValues = DEFAULT_MAX_VALUES): unknown {
  if (json.length > maxValues && countValues(json) > maxValues)
    throw resourceExhausted('too-many-values', `the JSON has more than ${maxValues} objects, arrays and strings`)
  return JSON.parse(json.toString())
}

function countValues(json: Buffer): number {
  let count = 0
  for (let index = 0; index < json.length; index += 1) {
    const byte = json[index]
    if (byte === QUOTE || byte === OPEN_BRACE || byte === OPEN_BRACKET) count += 1
    if (byte === QUOTE) index = findClosingQuote(json, index)
  }
  return count
}

function findClosingQuote(json: Buffer, opening: number): number {
  let index = opening + 1
  while (index < json.length && json[index] !== QUOTE) index += json[index] === BACKSLASH ? 2 : 1
  return index
}
