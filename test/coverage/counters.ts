/** Adds up the counters of record.cjs, and traces those of the bundles back to the source. */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import type { Profiler } from 'node:inspector'
import { SourceMap, type SourceMapPayload } from 'node:module'
import { dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'

/** Has 1 for each character that has run, and 0 for the others. */
export type Marks = Uint8Array

/** The counters of one file from all processes. */
export class ScriptCounters {
  readonly #functions = new Map<string, { readonly start: number; readonly marks: Marks }>()

  /** @param ranges first the whole function, and then its blocks from the outside in */
  add({ ranges }: Pick<Profiler.FunctionCoverage, 'ranges'>): void {
    const { startOffset: start, endOffset: end } = ranges[0]!
    const marks = new Uint8Array(end - start)
    for (const { count, startOffset, endOffset } of ranges)
      marks.fill(Math.sign(count), startOffset - start, endOffset - start)
    const known = this.#functions.get(`${start}-${end}`)?.marks
    if (known !== undefined) for (let at = 0; at < marks.length; at += 1) marks[at]! |= known[at]!
    this.#functions.set(`${start}-${end}`, { start, marks })
  }

  toMarks(length: number): Marks {
    const whole = new Uint8Array(length)
    // An inner function overwrites its part of the outer one.
    const functions = [...this.#functions.values()].sort((a, b) => b.marks.length - a.marks.length)
    for (const { start, marks } of functions) whole.set(marks.subarray(0, length - start), start)
    return whole
  }
}

function readCounters(directory: string): ReadonlyMap<string, ScriptCounters> {
  const scripts = new Map<string, ScriptCounters>()
  for (const name of readdirSync(directory)) {
    // What follows the last line break is from a process that was killed while it wrote.
    const lines = readFileSync(join(directory, name), 'utf8').split('\n').slice(0, -1)
    for (const { url, functions } of lines.flatMap((line) => JSON.parse(line) as Profiler.ScriptCoverage[])) {
      const script = scripts.get(url) ?? new ScriptCounters()
      scripts.set(url, script)
      for (const each of functions) script.add(each)
    }
  }
  return scripts
}

/** Line and column count from 0. */
export interface Position {
  readonly line: number
  readonly column: number
}

/** Returns where the words that have run begin, by the absolute path of their source file. */
export function findExecuted(directory: string): ReadonlyMap<string, readonly Position[]> {
  const executed = new Map<string, Position[]>()
  const add = (path: string, position: Position): void => {
    if (!executed.has(path)) executed.set(path, [])
    executed.get(path)?.push(position)
  }
  for (const [url, counters] of readCounters(directory)) {
    const path = fileURLToPath(url)
    // The code of `node --eval` is named after its current directory.
    if (!existsSync(path)) continue
    const text = readFileSync(path, 'utf8')
    const map = readSourceMap(`${path}.map`)
    for (const position of findMarkedWords(text, counters.toMarks(text.length))) {
      const entry = map?.findEntry(position.line, position.column)
      // Node strips types without moving anything, so a source file needs no map.
      if (entry === undefined) add(path, position)
      else if ('originalSource' in entry && entry.generatedColumn === position.column)
        add(resolve(dirname(path), entry.originalSource), { line: entry.originalLine, column: entry.originalColumn })
    }
  }
  return executed
}

function readSourceMap(path: string): SourceMap | undefined {
  return existsSync(path) ? new SourceMap(JSON.parse(readFileSync(path, 'utf8')) as SourceMapPayload) : undefined
}

function* findMarkedWords(text: string, marks: Marks): Generator<Position> {
  let offset = 0
  for (const [line, content] of text.split('\n').entries()) {
    for (const { index: column } of content.matchAll(/[\w#"'`[]+/g))
      if (marks[offset + column] === 1) yield { line, column }
    offset += content.length + 1
  }
}
