/**
 * Lets a search skip blocks that cannot match. A block's filter is a set of bits, one for the hash of each sequence of
 * three bytes in it, without regard to case. Pure. Source: Russ Cox, "Regular Expression Matching with a Trigram
 * Index", 2012.
 */
import { withoutColours } from './scan.ts'

/** A block of a web server's log has about 3,000 trigrams, and hexadecimal ids add 4,000. */
const HASH_BITS = 15
export const FILTER_BYTES = 2 ** HASH_BITS / 8
const LOWER_CASE = 0x20

/** An escape, a class, a repetition, or any other character. */
const TOKEN = /\\.|\[(?:\\.|[^\]\\])*\]|\{\d+(?:,\d*)?\}|./gs
/** These escapes continue with characters that are no text. */
const LONG_ESCAPE = /\\[cukx\d]/
const REPETITION = /^[*+?]$|^\{./
/** One character of ASCII that stands for itself. */
const LITERAL = /^[^^$.()[\\\x80-\uffff]$|^\\[^\w\x80-\uffff]$/

/** Takes the lowest three bytes. The factor comes from Fibonacci hashing. */
const hash = (trigram: number): number => Math.imul(trigram & 0xffffff, 0x9e3779b1) >>> (32 - HASH_BITS)

export function createFilter(block: Buffer): Buffer {
  const filter = Buffer.alloc(FILTER_BYTES)
  addTrigrams(filter, block)
  if (block.includes('\u001b')) addTrigrams(filter, Buffer.from(withoutColours(block.toString('latin1')), 'latin1'))
  return filter
}

function addTrigrams(filter: Uint8Array, text: Uint8Array): void {
  for (let at = 0, trigram = 0; at < text.length; at += 1) {
    trigram = (trigram << 8) | (text[at] ?? 0) | LOWER_CASE
    const bit = hash(trigram)
    filter[bit >> 3] = (filter[bit >> 3] ?? 0) | (1 << (bit & 7))
  }
}

/** Returns a test that is false for the filter of a block only if no line of it matches the regular expression. */
export function createFilterTest(pattern: string): (filter: Uint8Array) => boolean {
  const alternatives = listRequiredTexts(pattern).map((texts) =>
    texts.flatMap((text) => {
      const bytes = Buffer.from(text).map((byte) => byte | LOWER_CASE) as Buffer
      return Array.from({ length: bytes.length - 2 }, (_, at) => hash(bytes.readUIntBE(at, 3)))
    }),
  )
  return (filter) => alternatives.some((bits) => bits.every((bit) => (filter[bit >> 3] ?? 0) & (1 << (bit & 7))))
}

/**
 * Returns for each alternative of a pattern some texts that all of its matches contain. Ignores the contents of groups.
 */
export function listRequiredTexts(pattern: string): readonly (readonly string[])[] {
  if (LONG_ESCAPE.test(pattern)) return [[]]
  const alternatives: string[][] = [[]]
  let text = ''
  let depth = 0
  for (const token of [...(pattern.match(TOKEN) ?? []), '$']) {
    const isRepetition = REPETITION.test(token)
    if (depth === 0 && token !== '|' && !isRepetition && LITERAL.test(token)) {
      text += token.slice(-1)
      continue
    }
    alternatives.at(-1)?.push(isRepetition ? text.slice(0, -1) : text)
    text = ''
    depth += Number(token === '(') - Number(token === ')')
    if (depth === 0 && token === '|') alternatives.push([])
  }
  return alternatives.map((texts) => texts.filter(({ length }) => length >= 3))
}
