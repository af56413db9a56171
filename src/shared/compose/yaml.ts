/**
 * Turns YAML into plain values, as Docker Compose reads it. The library parses the text. Aliases and merge keys are
 * resolved here, because tags and errors need their nodes, and because the library searches the file for each alias.
 */
import { isAlias, isMap, isNode, isScalar, isSeq, LineCounter, parseAllDocuments, visit } from 'yaml'
import type { Document, Node, Pair, Scalar, ScalarTag, Tags as YamlTags, YAMLMap } from 'yaml'
import type { Allowance } from '../base/allowance.ts'
import { invalidArgument } from '../base/errors.ts'
import { hasInvalidBytes, invalidEncoding, splitLines } from '../base/text.ts'
import type { Path } from './interpolate.ts'
import { VALUE_BYTES } from './limits.ts'
import { getOrCreate } from './maps.ts'
import { explainSyntaxError, NO_BREAK_SPACE_PROBLEM } from './yaml-errors.ts'

export interface YamlDocument {
  /** Lacks the values with the tag `!reset`. */
  readonly value: unknown
  /** Paths with the tag `!reset`, which also removes the values of earlier files. */
  readonly reset: readonly Path[]
  /** Paths with the tag `!override`. Their values replace the values from earlier files, instead of being merged. */
  readonly override: readonly Path[]
  /** Returns the line of a key, or else that of its nearest parent which no alias or `<<` has brought in. */
  readonly lineOf: (path: Path) => number
}

export interface YamlOptions {
  readonly size: Allowance
  /** A text that a release has recorded must still be read, even with a corrupt name or value. */
  readonly isRecorded: boolean
  /** Numbers stay the texts that were written, so that `1.10` does not become `1.1`. */
  readonly keepsNumbers?: boolean
}

/** A Compose file needs about ten levels. More would only exhaust the stack. */
const MAX_NESTING = 100
/** It must not show the tag, which may be a password. */
const TAG_PROBLEM = 'a value that starts with ! needs quotes, unless it is !reset or !override'

/**
 * Reads integers as Docker's YAML library does: `0440` is octal, and `1_000` is 1000. An integer that is too large for
 * a number becomes a string, so that it keeps all its digits.
 */
const INTEGER: ScalarTag = {
  tag: 'tag:yaml.org,2002:int',
  default: true,
  identify: () => false,
  test: /^[-+]?(0b_*[01][01_]*|0o_*[0-7][0-7_]*|0x_*[\da-fA-F][\da-fA-F_]*|\d[\d_]*)$/,
  resolve(text) {
    const digits = text.replaceAll(/[-+_]/g, '').replace(/^0(?=[0-7]+$)/, '0o')
    const value = text.startsWith('-') ? -BigInt(digits) : BigInt(digits)
    return Number.isSafeInteger(Number(value)) ? Number(value) : String(value)
  },
}

/**
 * Returns the documents that are not empty.
 * @throws invalid-argument `compose-file` or `text-encoding`, with the file and line
 */
export function parseYaml(saved: string, file: string, options: YamlOptions): readonly YamlDocument[] {
  const text = splitLines(saved).join('\n')
  const lines = new LineCounter()
  const documents = parseAllDocuments(text, {
    merge: true,
    // It would quote the line, which may have a password.
    prettyErrors: false,
    // The library compares each key with all others.
    uniqueKeys: false,
    lineCounter: lines,
    customTags: (tags) => (options.keepsNumbers === true ? tags.filter(isNoNumber) : [INTEGER, ...tags]),
  })
  const [error] = documents.flatMap(({ errors }) => errors)
  if (error !== undefined) throw invalidArgument('compose-file', `${file}:${explainSyntaxError(error, text, lines)}`)
  const reader = new Reader(file, text, lines, options)
  return documents.map((document) => reader.read(document)).filter(({ value }) => value !== null)
}

const isNoNumber = (tag: YamlTags[number]): boolean => typeof tag === 'string' || !/:(int|float)$/.test(tag.tag)
const isMergeKey = (key: unknown): boolean => isScalar(key) && typeof key.value === 'symbol'
const hasTag = (node: unknown, tag: string): boolean => isNode(node) && node.tag === tag

interface Tags {
  readonly reset: Path[]
  readonly override: Path[]
}

/** Reads the documents of one file, in their order. They share their anchors. */
class Reader {
  readonly #file: string
  readonly #text: string
  readonly #lines: LineCounter
  readonly #options: YamlOptions
  readonly #anchors = new Map<string, Node>()
  /** The node that each alias stands for. */
  readonly #targets = new Map<unknown, Node>()
  readonly #pairs = new Map<YAMLMap, ReadonlyMap<string, Pair>>()
  readonly #entries = new Map<YAMLMap, ReadonlyMap<string, unknown>>()

  constructor(file: string, text: string, lines: LineCounter, options: YamlOptions) {
    this.#file = file
    this.#text = text
    this.#lines = lines
    this.#options = options
  }

  read(document: Document): YamlDocument {
    this.#findTargets(document)
    const tags: Tags = { reset: [], override: [] }
    const value = this.#toValue(document.contents, [], tags)
    return { value, ...tags, lineOf: (path) => this.#findLine(document.contents, path) }
  }

  #lineOf(node: unknown): number {
    return this.#lines.linePos((isNode(node) && node.range?.[0]) || 0).line
  }

  #errorAt(node: unknown, problem: string): Error {
    return invalidArgument('compose-file', `${this.#file}:${this.#lineOf(node)}: ${problem}`)
  }

  #findTargets(document: Document): void {
    visit(document, {
      Value: (_key, node, ancestors) => {
        // Each level of a mapping has two ancestors: the mapping and the pair.
        if (ancestors.length > 2 * MAX_NESTING) throw this.#nestingError(node)
        if (node.anchor !== undefined) this.#anchors.set(node.anchor, node)
      },
      Alias: (_key, alias, ancestors) => {
        const { source } = alias
        const target = this.#anchors.get(source)
        if (target === undefined)
          throw this.#errorAt(alias, `the alias *${source} needs an anchor &${source} earlier in the same file`)
        if (ancestors.includes(target)) throw this.#errorAt(alias, `the alias *${source} is inside its own anchor`)
        this.#targets.set(alias, target)
      },
    })
  }

  #nestingError(node: unknown): Error {
    return this.#errorAt(node, `values are nested more than ${MAX_NESTING} levels deep`)
  }

  #resolve(node: unknown): unknown {
    return isAlias(node) ? this.#targets.get(node) : node
  }

  /** @param tags undefined within a list, because a position means nothing in another file */
  #toValue(node: unknown, path: Path, tags: Tags | undefined): unknown {
    if (path.length > MAX_NESTING) throw this.#nestingError(node)
    this.#options.size.spend(VALUE_BYTES)
    if (hasTag(node, '!override')) tags?.override.push(path)
    else if (!this.#options.isRecorded) this.#refuseUnknownTag(node, path)
    if (isSeq(node)) {
      const items = node.items.map((item) => this.#resolve(item)).filter((item) => !hasTag(item, '!reset'))
      return items.map((item, index) => this.#toValue(item, [...path, index], undefined))
    }
    if (!isMap(node)) return this.#toScalar(node)
    const entries: [string, unknown][] = []
    for (const [key, value] of this.#entriesOf(node, 0)) {
      this.#options.size.spend(VALUE_BYTES + key.length)
      if (hasTag(value, '!reset')) tags?.reset.push([...path, key])
      else entries.push([key, this.#toValue(value, [...path, key], tags)])
    }
    return Object.fromEntries(entries)
  }

  #toScalar(node: unknown): unknown {
    if (!isScalar(node)) return null
    const { value, source = '', range } = node
    // As it was written, because an escape may stand for any character.
    const written = range ? this.#text.slice(range[0], range[1]) : ''
    this.#options.size.spend(written.length)
    if (!this.#options.isRecorded) this.#refuseMisreading(node, written)
    // For Docker's YAML library, a number that overflows is text. `1234e567` is more likely the id of a commit.
    return (value === Infinity || value === -Infinity) && /\d/.test(source) ? source : value
  }

  /** Refuses valid YAML that would silently give another name or value than its author means. */
  #refuseMisreading(node: Scalar, written: string): void {
    if (hasInvalidBytes(written)) throw invalidEncoding(`${this.#file}:${this.#lineOf(node)}`)
    if (written.startsWith('\u00A0')) throw this.#errorAt(node, NO_BREAK_SPACE_PROBLEM)
    if (written === '' && node.tag?.startsWith('!') === true && !hasTag(node, '!override'))
      throw this.#errorAt(node, TAG_PROBLEM)
  }

  /**
   * With a misspelt `!override`, a list of ports would be added to the one that it should replace. Top-level extensions
   * may have the tags of other programs.
   */
  #refuseUnknownTag(node: unknown, [section]: Path): void {
    const isUnknown = isNode(node) && /^!(?!reset$)./.test(node.tag ?? '')
    if (isUnknown && !String(section).startsWith('x-')) throw this.#errorAt(node, TAG_PROBLEM)
  }

  /** Returns the pairs that are written in a mapping, without `<<`. */
  #pairsOf(mapping: YAMLMap): ReadonlyMap<string, Pair> {
    return getOrCreate(this.#pairs, mapping, () => {
      const pairs = new Map<string, Pair>()
      for (const pair of mapping.items.filter(({ key }) => !isMergeKey(key))) {
        const node = this.#resolve(pair.key)
        if (isMap(node) || isSeq(node))
          throw this.#errorAt(node, 'a key must be a text; put quotes around a value that starts with { or [')
        const key = String(this.#toScalar(node) ?? '')
        const earlier = pairs.get(key)
        if (earlier !== undefined)
          throw this.#errorAt(pair.key, `the key ${key} is already defined at line ${this.#lineOf(earlier.key)}`)
        pairs.set(key, pair)
      }
      return pairs
    })
  }

  /**
   * Returns the nodes of a mapping, with aliases resolved and `<<` applied: its own keys win, then the keys of earlier
   * sources. Source: https://yaml.org/type/merge.html
   */
  #entriesOf(mapping: YAMLMap, depth: number): ReadonlyMap<string, unknown> {
    if (depth > MAX_NESTING) throw this.#nestingError(mapping)
    return getOrCreate(this.#entries, mapping, () => {
      const entries = new Map<string, unknown>()
      for (const source of this.#listMerged(mapping)) {
        const inherited = this.#entriesOf(source, depth + 1)
        this.#options.size.spend(inherited.size)
        for (const [key, value] of inherited) if (!entries.has(key)) entries.set(key, value)
      }
      for (const [key, { value }] of this.#pairsOf(mapping)) entries.set(key, this.#resolve(value))
      return entries
    })
  }

  #listMerged(mapping: YAMLMap): readonly YAMLMap[] {
    return mapping.items.flatMap(({ key, value }) => {
      if (!isMergeKey(key)) return []
      const node = this.#resolve(value)
      const sources = isSeq(node) ? node.items.map((item) => this.#resolve(item)) : [node]
      this.#options.size.spend(sources.length)
      if (sources.every(isMap)) return sources
      const advice = isSeq(node) ? ', instead of "- NAME=value"' : ', with a plain space after the colon'
      throw this.#errorAt(key, `<< merges only maps; write "NAME: value" in its anchor${advice}`)
    })
  }

  #findLine(top: unknown, path: Path): number {
    let node = top
    let nearest = top
    for (const key of path) {
      const pair = isMap(node) ? this.#pairsOf(node).get(String(key)) : undefined
      node = isSeq(node) && typeof key === 'number' ? node.items[key] : pair?.value
      nearest = pair?.key ?? node ?? nearest
    }
    return this.#lineOf(nearest)
  }
}
