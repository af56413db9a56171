/**
 * Reads one compose file: parses the YAML with its anchors, interpolates variables and checks the structure. Errors
 * name the file and line.
 */
import { isMap, isNode, isPair, isScalar, isSeq, LineCounter, parseDocument, visit } from 'yaml'
import type { Document, Node, ScalarTag } from 'yaml'
import { resolvePath } from '../base/clean-path.ts'
import { invalidArgument } from '../base/errors.ts'
import { readText, type ComposeDirectory } from './files.ts'
import { formatPlace, interpolate, interpolateTree, type Environment, type Path } from './interpolate.ts'
import { findSharedName, toServicePath, toWrittenPath, withJobsAsServices } from './job-section.ts'
import { withoutPath, type Tree } from './merge.ts'
import { checkShape } from './schema.ts'
import { isRecord } from './shapes.ts'

/** A text with a `$`. */
interface Template {
  readonly path: Path
  /** As it was written. */
  readonly text: string
  readonly value: string
}

export interface ComposeDocument {
  readonly file: string
  /** Absolute; undefined for standard input. */
  readonly path: string | undefined
  readonly text: string
  /** Returns `file:line`. */
  readonly where: (path: Path) => string
  /** The variables without a default that are not set, each with its first `file:line`. */
  readonly unset: ReadonlyMap<string, string>
  readonly templates: readonly Template[]
  /** Has the jobs under `services`, as do the paths of `templates`. The paths of the tags below are as written. */
  readonly tree: Tree
  /** Paths with the tag `!reset`. Their values are removed, including values from earlier files. */
  readonly reset: readonly Path[]
  /** Paths with the tag `!override`. Their values replace the values from earlier files, instead of being merged. */
  readonly override: readonly Path[]
}

export interface DocumentOptions {
  readonly directory: ComposeDirectory
  readonly environment: Environment
  /** Content of standard input, which is read when the file is `-`. */
  readonly stdin?: string
  readonly skipInterpolation?: boolean
  /** The relative path that replaces `$PWD` at the start of a mount's source. Without it, that is a variable. */
  readonly projectPath?: string | undefined
  /**
   * Says which texts stay as they were written. The structure is then not checked, because one may stand for a number.
   */
  readonly keepsTemplate?: (path: Path, text: string) => boolean
}

/** The node that each alias stands for. */
type Targets = ReadonlyMap<unknown, Node | undefined>

/** Limits the size to which aliases can expand a file. */
const MAX_ALIASES = 10_000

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

/** @throws invalid-argument `compose-file` unless the file is a YAML mapping */
export function readDocument(file: string, options: DocumentOptions): ComposeDocument {
  const lines = new LineCounter()
  const text = file === '-' ? (options.stdin ?? '') : readText(options.directory, file)
  const document = parseDocument(text, {
    merge: true,
    prettyErrors: true,
    // Do not warn about unknown tags. `!reset` and `!override` are read below.
    logLevel: 'error',
    lineCounter: lines,
    customTags: (tags) => [INTEGER, ...tags],
  })
  const [error] = document.errors
  if (error !== undefined) throw invalidArgument('compose-file', `yaml: ${file}: ${error.message}`)
  const targets = resolveAliases(document, file, lines)
  dropResetInLists(document)
  keepHugeNumbers(document)
  const parsed: unknown = document.toJS({ maxAliasCount: MAX_ALIASES })
  if (!isRecord(parsed)) throw invalidArgument('compose-file', `${file}: top-level object must be a mapping`)
  const where = (path: Path): string => `${file}:${String(lineOf(document, lines, toWrittenPath(parsed, path)))}`
  const shared = findSharedName(parsed)
  if (shared !== undefined)
    throw invalidArgument(
      'compose-file',
      `${where(['jobs', shared])}: ${shared} is both a service and a job; rename one`,
    )
  const marks = { reset: tagged(document, targets, '!reset'), override: tagged(document, targets, '!override') }
  const unset = new Map<string, string>()
  const templates: Template[] = []
  const expand = (template: string, writtenPath: Path): string => {
    const path = toServicePath(writtenPath)
    const written = withProjectPath(template, path, options.projectPath)
    if (options.keepsTemplate?.(path, written) === true) return written
    const value = interpolate(written, options.environment, `${formatPlace(writtenPath)} (${where(path)})`, (name) =>
      unset.set(name, unset.get(name) ?? where(path)),
    )
    templates.push({ path, text: written, value })
    return value
  }
  const tree = withoutExtensions(
    options.skipInterpolation === true ? parsed : (interpolateTree(parsed, expand) as Tree),
  )
  if (options.keepsTemplate === undefined) checkShape(withoutMarked(tree, marks.reset), where)
  const path = file === '-' ? undefined : resolvePath(options.directory.workingDir, file)
  return { file, path, text, where, unset, templates, tree: withJobsAsServices(tree), ...marks }
}

/** `$PWD/data` is a habit from `docker run`, which takes no relative paths. No node has the client's directory. */
function withProjectPath(
  text: string,
  [kind, , key, , field = 'source']: Path,
  projectPath: string | undefined,
): string {
  const isSource = kind === 'services' && key === 'volumes' && field === 'source'
  if (!isSource || projectPath === undefined) return text
  return text.replace(/^\$(PWD|\{PWD(:?[-?][^{}]*)?\})(?=[/:]|$)/, () => projectPath.replaceAll('$', '$$$$'))
}

/** For Docker's YAML library, a number that overflows is text. `1234e567` is more likely the id of a commit. */
function keepHugeNumbers(document: Document): void {
  visit(document, {
    Scalar(_key, node) {
      const isInfinite = node.value === Infinity || node.value === -Infinity
      if (isInfinite && /\d/.test(node.source ?? '')) node.value = node.source
    },
  })
}

/** Finds the node of each alias in one pass. The library would search the whole file for each. */
function resolveAliases(document: Document, file: string, lines: LineCounter): Targets {
  const anchors = new Map<string, Node>()
  const targets = new Map<unknown, Node | undefined>()
  visit(document, {
    Value(_key, node) {
      if (node.anchor !== undefined) anchors.set(node.anchor, node)
    },
    Alias(_key, alias, ancestors) {
      const target = anchors.get(alias.source)
      targets.set(alias, target)
      if (target !== undefined && !ancestors.includes(target)) return
      const { line } = lines.linePos(alias.range?.[0] ?? 0)
      const problem = target ? 'is inside its own anchor' : `needs an anchor &${alias.source} earlier in the same file`
      throw invalidArgument('compose-file', `${file}:${line}: the alias *${alias.source} ${problem}`)
    },
  })
  return targets
}

/** Removes the top-level `x-` fields, which only hold content for anchors. */
function withoutExtensions(tree: Tree): Tree {
  return Object.fromEntries(Object.entries(tree).filter(([key]) => !key.startsWith('x-')))
}

/** Removes the marked paths, because values with `!reset` are not checked. */
function withoutMarked(tree: Tree, paths: readonly Path[]): Tree {
  return paths.reduce(withoutPath, tree)
}

/**
 * Returns the line of a key. If the key was merged with `<<`, returns the line of the nearest parent that is written in
 * the file.
 */
function lineOf(document: Document, lines: LineCounter, path: Path): number {
  for (let length = path.length; length > 0; length -= 1) {
    const parent = length === 1 ? document.contents : document.getIn(path.slice(0, length - 1), true)
    const key = path[length - 1]
    const items: readonly unknown[] = isNode(parent) && 'items' in parent ? (parent.items as readonly unknown[]) : []
    const found =
      typeof key === 'number'
        ? items[key]
        : items.find((item) => isPair(item) && isScalar(item.key) && item.key.value === key)
    const node = isPair(found) ? found.key : found
    if (isNode(node) && node.range) return lines.linePos(node.range[0]).line
  }
  return 1
}

/**
 * Removes list items with `!reset`, and keys with `!reset` inside list items. As in Docker Compose, this does not
 * remove the items of earlier files.
 */
function dropResetInLists(document: Document): void {
  visit(document, (_key, node, ancestors) => {
    const value = isPair(node) ? node.value : node
    return isNode(value) && value.tag === '!reset' && ancestors.some(isSeq) ? visit.REMOVE : undefined
  })
}

/** Returns the paths of the values with the tag. Lists are not searched: a position means nothing in another file. */
function tagged(document: Document, targets: Targets, tag: string): readonly Path[] {
  const search = (node: unknown, path: Path): readonly Path[] =>
    isNode(node) && node.tag === tag
      ? [path]
      : [...entriesOf(targets, node)].flatMap(([key, value]) => search(value, [...path, key]))
  return search(document.contents, [])
}

/**
 * Returns the entries of a mapping, with aliases resolved and `<<` applied: its own keys win, then the keys of earlier
 * sources. Source: https://yaml.org/type/merge.html
 */
function entriesOf(targets: Targets, mapping: unknown): ReadonlyMap<string, unknown> {
  if (!isMap(mapping)) return new Map()
  const resolved = (node: unknown): unknown => targets.get(node) ?? node
  const own = new Map(mapping.items.map(({ key, value }) => [(isScalar(key) && key.source) || '', resolved(value)]))
  const merged = own.get('<<')
  own.delete('<<')
  const sources = isSeq(merged) ? merged.items.map(resolved) : [merged]
  return new Map([...sources.toReversed().flatMap((source) => [...entriesOf(targets, source)]), ...own])
}
