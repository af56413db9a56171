/**
 * Splits a Dockerfile into instructions of one line each. Handles parser directives, comments, continued lines and
 * here-documents.
 */
import { invalidArgument } from '../base/errors.ts'
import { rawWords, unquote, type Escape } from './words.ts'

export interface HereDocument {
  /** Word that ends the document. It is also the name of the document's file. */
  readonly name: string
  readonly content: string
  /** Whether variables are expanded. False when the word was quoted. */
  readonly expands: boolean
  /** Whether it begins with `#!`. As in BuildKit, an indented one does not count, also with `<<-`. */
  readonly isScript: boolean
}

export interface Line {
  /** Number of the instruction's first line, starting at 1. */
  readonly number: number
  readonly text: string
  readonly documents: readonly HereDocument[]
  /** The instruction and its here-documents as they were written. */
  readonly source: string
}

export interface DockerfileText {
  readonly escape: Escape
  readonly lines: readonly Line[]
  /** Instructions that contain an empty line. */
  readonly warnings: readonly string[]
}

const DIRECTIVES = ['escape', 'syntax', 'check']
const TAKE_DOCUMENTS = /^(?:ONBUILD\s+)?(?:RUN|COPY|ADD)\b/i
/** Start of a here-document in shell syntax. The leading number is a file descriptor. */
export const DOCUMENT_WORD = /^\d*<<(-?)([^<]+)$/

/** Limits for a Dockerfile and for one instruction. An image has at most 127 layers, so real files stay far below. */
export const MAX_INSTRUCTIONS = 5_000
const MAX_DOCUMENTS = 100

/** Returns an error that names the line. */
export function errorAtLine(line: number, message: string): Error {
  return invalidArgument('bad-dockerfile', `dockerfile parse error on line ${line}: ${message}`, { facts: { line } })
}

/** @throws invalid-argument `bad-dockerfile` */
export function readLines(text: string): DockerfileText {
  const physical = text
    .replace(/^\uFEFF/, '')
    .split('\n')
    .map((line) => line.replace(/\r$/, ''))
  const escape = readDirectives(physical)
  const lastLines = indexLines(text.includes('<<') ? physical : [])
  const lines: Line[] = []
  const warnings: string[] = []
  for (let at = 0; at < physical.length;) {
    const joined = join(physical, at, escape)
    const isClosed = (name: string): boolean => (lastLines.get(name) ?? 0) >= joined.next
    const words = TAKE_DOCUMENTS.test(joined.text) ? joinDocumentWords(rawWords(joined.text, escape), isClosed) : []
    const documents = readDocuments(physical, joined.next, words, at + 1)
    const source = [joined.text, ...physical.slice(joined.next, documents.next)].join('\n')
    if (joined.text.trim() !== '')
      lines.push({ number: joined.first, text: joined.text, documents: documents.found, source })
    if (lines.length > MAX_INSTRUCTIONS) throw errorAtLine(joined.first, `more than ${MAX_INSTRUCTIONS} instructions`)
    if (joined.hasGap) warnings.push(joined.text)
    at = documents.next
  }
  return { escape, lines, warnings }
}

/**
 * Reads the parser directives, which are comments at the start of the file. After any other line, they are ordinary
 * comments.
 */
function readDirectives(physical: readonly string[]): Escape {
  const seen = new Set<string>()
  let escape: Escape = '\\'
  for (const [index, line] of physical.entries()) {
    const [, name = '', value = ''] = /^#\s*([a-zA-Z][a-zA-Z0-9]*)\s*=\s*(\S.*)$/.exec(line.trim()) ?? []
    const directive = name.toLowerCase()
    if (!DIRECTIVES.includes(directive)) break
    if (seen.has(directive)) throw errorAtLine(index + 1, `only one ${directive} parser directive can be used`)
    seen.add(directive)
    if (directive !== 'escape') continue
    if (value !== '\\' && value !== '`')
      throw errorAtLine(index + 1, `invalid escape token '${value}' does not match \` or \\`)
    escape = value
  }
  return escape
}

const isComment = (line: string): boolean => /^\s*#/.test(line)

interface Joined {
  readonly text: string
  readonly first: number
  readonly next: number
  /** Whether a continued line contains an empty line. */
  readonly hasGap: boolean
}

function join(physical: readonly string[], start: number, escape: Escape): Joined {
  const continuation = escape === '\\' ? /^(.*[^\\]|)\\[ \t]*$/ : /^(.*[^`]|)`[ \t]*$/
  let text = ''
  let hasGap = false
  let at = start
  for (; at < physical.length; at += 1) {
    const line = physical[at] ?? ''
    if (isComment(line)) {
      if (text === '') return { text, first: start + 1, next: at + 1, hasGap }
      continue
    }
    if (text !== '' && line.trim() === '') {
      hasGap = true
      continue
    }
    const continued = continuation.exec(line)
    text += text === '' ? (continued?.[1] ?? line).trimStart() : (continued?.[1] ?? line)
    if (continued === null) break
  }
  return { text: text.trimEnd(), first: start + 1, next: at + 1, hasGap }
}

/** Returns the index of the last line with each text. Only lines that can end a here-document count. */
function indexLines(physical: readonly string[]): ReadonlyMap<string, number> {
  const indexes = new Map<string, number>()
  for (const [index, line] of physical.entries()) if (/^\t*\S+$/.test(line)) indexes.set(line.trimStart(), index)
  return indexes
}

/** Makes one word of `<< END`, if there is such a document. So `$((1 << 2))` stays a calculation. */
export function joinDocumentWords(words: readonly string[], exists: (name: string) => boolean): readonly string[] {
  const joined: string[] = []
  for (const word of words) {
    const isName = /^\d*<<-?$/.test(joined.at(-1) ?? '') && exists(unquote(word, '\\'))
    joined.push(isName ? `${joined.pop() ?? ''}${word}` : word)
  }
  return joined
}

function readDocuments(
  physical: readonly string[],
  start: number,
  words: readonly string[],
  line: number,
): { readonly found: readonly HereDocument[]; readonly next: number } {
  const found: HereDocument[] = []
  let at = start
  for (const word of words) {
    const [, dash = '', written] = DOCUMENT_WORD.exec(word) ?? []
    if (written === undefined) continue
    const name = unquote(written, '\\')
    const stripTabs = (text: string): string => (dash === '-' ? text.replace(/^\t+/, '') : text)
    if (found.length === MAX_DOCUMENTS)
      throw errorAtLine(line, `more than ${MAX_DOCUMENTS} heredocs in one instruction`)
    let end = at
    while (end < physical.length && stripTabs(physical[end] ?? '') !== name) end += 1
    if (end === physical.length) throw errorAtLine(line, `unterminated heredoc: missing the closing line ${name}`)
    found.push({
      name,
      content: physical
        .slice(at, end)
        .map((text) => `${stripTabs(text)}\n`)
        .join(''),
      expands: !/["']/.test(written),
      isScript: physical[at]?.startsWith('#!') === true,
    })
    at = end + 1
  }
  return { found, next: at }
}
