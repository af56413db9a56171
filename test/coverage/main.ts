/**
 * `npm run coverage -- ARGUMENTS` runs `npm test` with these arguments, and reports which statements of src/ have run
 * in any process: in the tests, the daemons, their threads and the client.
 */
import { spawnSync } from 'node:child_process'
import { globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../runner/contract.ts'
import { findExecuted } from './counters.ts'
import { findStatements, type Statement } from './statements.ts'

const DEFAULT_PARTS = ['unit', 'sim', 'integration', 'escape', 'e2e']
const OUT = join(ROOT, 'out/coverage')
const COUNTERS = join(OUT, 'counters')
/** The table has a row for each such directory. */
const DIRECTORY = /^src\/(manager\/stacks\/|(data|manager|monitoring|shared|stacks)\/)?[^/]+(?=\/)/

interface SourceFile {
  readonly path: string
  readonly statements: readonly Statement[]
}

/** Returns their exit status. */
function runTests(args: readonly string[]): number {
  rmSync(OUT, { recursive: true, force: true })
  mkdirSync(COUNTERS, { recursive: true })
  const env = {
    ...process.env,
    ESSAIM_COVERAGE: COUNTERS,
    NODE_OPTIONS: `--require "${join(import.meta.dirname, 'record.cjs')}"`,
    // Cached code has no counters for its blocks.
    NODE_DISABLE_COMPILE_CACHE: '1',
  }
  return spawnSync(join(ROOT, 'scripts/test.sh'), args, { env, stdio: 'inherit' }).status ?? 1
}

function formatRow(name: string, files: readonly SourceFile[]): string {
  const all = files.flatMap(({ statements }) => statements)
  const run = all.filter(({ hasRun }) => hasRun).length
  return `${((100 * run) / all.length).toFixed(1).padStart(5)} %  ${`${run}/${all.length}`.padStart(11)}  ${name}`
}

function formatGaps({ path, statements }: SourceFile): string {
  return statements.map(({ line, text, hasRun }) => (hasRun ? '' : `${path}:${line}: ${text}\n`)).join('')
}

/** A line counts only if all its statements have run, so that `if (…) throw …` needs a test of the error. */
function formatLcov({ path, statements }: SourceFile): string {
  const lines = [...Map.groupBy(statements, ({ line }) => line)]
  const records = lines.map(([line, all]) => `DA:${line},${all.every(({ hasRun }) => hasRun) ? 1 : 0}\n`)
  return `SF:${path}\n${records.join('')}end_of_record\n`
}

function report(): void {
  const executed = findExecuted(COUNTERS)
  const paths = globSync('src/**/*.ts', { cwd: ROOT }).sort()
  const files = paths.map((path) => ({
    path,
    statements: findStatements(readFileSync(join(ROOT, path), 'utf8'), executed.get(join(ROOT, path)) ?? []),
  }))
  writeFileSync(join(OUT, 'gaps.txt'), files.map(formatGaps).join(''))
  writeFileSync(join(OUT, 'lcov.info'), files.map(formatLcov).join(''))
  console.log('\nStatements that have run:')
  for (const [directory, own] of Map.groupBy(files, ({ path }) => DIRECTORY.exec(path)?.[0] ?? 'src'))
    console.log(formatRow(directory, own))
  console.log(formatRow('in total; out/coverage/gaps.txt lists the others', files))
}

process.exitCode = runTests(process.argv.length > 2 ? process.argv.slice(2) : DEFAULT_PARTS)
report()
