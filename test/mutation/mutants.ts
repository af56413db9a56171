/** Creates mutants with Stryker's instrumenter, which only scripts/mutation.sh installs. */
import { readFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { ROOT } from '../runner/contract.ts'

interface Position {
  /** From 0. */
  readonly line: number
  readonly column: number
}

interface StrykerMutant {
  readonly id: string
  readonly fileName: string
  readonly location: { readonly start: Position; readonly end: Position }
  readonly replacement: string
  readonly status?: 'Ignored'
}

interface StrykerFile {
  readonly name: string
  readonly content: string
}

interface StrykerModule {
  readonly Instrumenter: new (logger: object) => {
    instrument(
      files: readonly StrykerFile[],
      options: object,
    ): Promise<{ files: StrykerFile[]; mutants: StrykerMutant[] }>
  }
}

export interface Mutant {
  /** Selects the mutant in the instrumented source. */
  readonly id: string
  readonly path: string
  /** Stays the same when other lines of the file change. */
  readonly key: string
  /** For people: the place, the code and its replacement. */
  readonly description: string
}

export interface Instrumented {
  /** The text with a switch for each mutant, by the path of each file. */
  readonly sources: Readonly<Record<string, string>>
  readonly mutants: readonly Mutant[]
}

const STRYKER = join(ROOT, 'out/mutation/node_modules/@stryker-mutator/instrumenter/dist/src/index.js')
const SILENT = { debug: () => undefined, info: () => undefined, warn: console.warn, isDebugEnabled: () => false }
/** Most strings are messages. The conditions that compare the others have their own mutants. */
const OPTIONS = { plugins: null, ignorers: [], excludedMutations: ['StringLiteral'] }

export async function instrument(paths: readonly string[]): Promise<Instrumented> {
  const { Instrumenter } = (await import(STRYKER)) as StrykerModule
  const originals = paths.map((name) => ({ name, content: readFileSync(name, 'utf8'), mutate: true }))
  const { files, mutants } = await new Instrumenter(SILENT).instrument(originals, OPTIONS)
  const lines = new Map(originals.map(({ name, content }) => [name, content.split('\n')]))
  return {
    sources: Object.fromEntries(files.map(({ name, content }) => [name, content])),
    mutants: mutants.flatMap((each) => (each.status ? [] : toMutant(each, lines.get(each.fileName)!))),
  }
}

export function toMutant({ id, fileName, location, replacement }: StrykerMutant, lines: readonly string[]): Mutant {
  const { start, end } = location
  const file = relative(ROOT, fileName)
  const line = lines[start.line]!
  const code = start.line === end.line ? line.slice(start.column, end.column) : `${line.slice(start.column)} …`
  const change = `${code} → ${replacement.replaceAll(/\s+/g, ' ')}`
  const repetition = lines.slice(0, start.line).filter((earlier) => earlier === line).length
  return {
    id,
    path: fileName,
    key: [file, line, repetition, start.column, end.line - start.line, end.column, change].join(' '),
    description: `${file}:${start.line + 1}:${start.column + 1}  ${change}`,
  }
}
