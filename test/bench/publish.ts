/**
 * Runs every benchmark that docs/reference/benchmarks.md names, and writes its tables and plots, and the README's
 * figures.
 *
 *     scripts/install-test-packages.sh bench
 *     npm run bench -- publish [--only NAME,NAME] [--page FILE]
 *
 * It takes hours, and needs a committed tree and a quiet machine. The page changes only when all benchmarks have
 * ended well. Results are kept in out/bench/COMMIT, so a second call repeats only the failed ones.
 *
 * `--only` runs these benchmarks, and keeps the other tables. Each table names its commit.
 *
 * `--page` names a copy of the page for a trial, for example with fewer parts and smaller sizes. Nothing else is then
 * changed, and the machine may be busy.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import os from 'node:os'
import { dirname, join } from 'node:path'
import { parseArgs } from 'node:util'
import { DOCKER, ROOT } from '../kit/cluster.ts'
import { DOCKERD_26 } from './kit/engines.ts'
import * as results from './kit/results-page.ts'
import type { Row } from './kit/rows.ts'

const { values: options } = parseArgs({ options: { only: { type: 'string' }, page: { type: 'string' } } })
const isTrial = options.page !== undefined
const pageFile = options.page ?? join(ROOT, 'docs/reference/benchmarks.md')
const PLOTS = isTrial ? 'plots' : '../images/benchmarks'
const MAX_LOAD = 0.5

const run = (file: string, ...args: readonly string[]): string =>
  execFileSync(file, args, { cwd: ROOT, encoding: 'utf8' }).trim()
const findVersion = (file: string): string => /\d+(\.\d+)+/.exec(run(file, '--version'))?.[0] ?? ''
const commit = run('git', 'rev-parse', '--short=8', 'HEAD')
const kept = isTrial ? join(dirname(pageFile), 'results') : join(ROOT, 'out/bench', commit)

const date = new Date().toLocaleDateString('en-GB', { dateStyle: 'long' })
/** With `--only`, the tables of one page can come from different machines. This names the CPU family. */
const machine = os.cpus()[0]?.model.replaceAll('(R)', '').split(' ').slice(0, 2).join(' ') ?? ''

function describeMachine(): string {
  const system = /PRETTY_NAME="(.*)"/.exec(readFileSync('/etc/os-release', 'utf8'))?.[1] ?? ''
  const programs = { dockerd: `${DOCKERD_26}/sbin/dockerd`, docker: DOCKER, crun: 'crun', conmon: 'conmon' }
  return [
    `\nThe machine has ${os.availableParallelism()} cores and ${Math.round(os.totalmem() / 2 ** 30)} GB of memory.`,
    `It runs ${system}, Linux ${os.release()}, Node ${process.versions.node},`,
    `${Object.entries(programs)
      .map(([name, file]) => `${name} ${findVersion(file)}`)
      .join(', ')}.\n`,
  ].join('\n')
}

const toFileName = ({ args }: results.Section): string => args.join('-').replaceAll(/[^\w.]+/g, '-')

/** Returns undefined if the benchmark fails. */
function measure(section: results.Section): readonly Row[] | undefined {
  const file = join(kept, `${toFileName(section)}.json`)
  if (!existsSync(file)) {
    process.stderr.write(`--> ${section.args.join(' ')}\n`)
    const command = [
      `bench-${process.pid}`,
      process.execPath,
      join(import.meta.dirname, 'main.ts'),
      ...section.args,
      '--json',
    ]
    const { status, stdout } = spawnSync(join(ROOT, 'test/kit/own-machine.sh'), command, {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    const lines = stdout.split('\n').filter((line) => line.startsWith('{"name"'))
    if (status !== 0 || lines.length === 0) return undefined
    writeFileSync(file, `[${lines.join(',\n')}]`)
  }
  return JSON.parse(readFileSync(file, 'utf8')) as readonly Row[]
}

/** Writes the section's plot, and returns its text. */
function publish(section: results.Section, rows: readonly Row[]): string {
  const table = `${results.formatRows(rows, section)}\nCommit ${commit}, ${date}, ${machine}.\n`
  const plot = results.plotRows(rows, section)
  if (plot === undefined) return table
  const path = `${PLOTS}/${toFileName(section)}.svg`
  mkdirSync(join(dirname(pageFile), PLOTS), { recursive: true })
  writeFileSync(join(dirname(pageFile), path), plot)
  return `${table}\n![The table above as a plot](${path})\n`
}

function rewrite(file: string, texts: readonly (readonly [string, string])[]): void {
  writeFileSync(file, results.replaceParts(readFileSync(file, 'utf8'), new Map(texts)))
}

function chooseSections(): readonly results.Section[] {
  const all = results.listSections(readFileSync(pageFile, 'utf8'))
  if (options.only === undefined) return all
  return options.only.split(',').flatMap((name) => {
    const found = all.filter(({ args }) => args[0] === name)
    if (found.length === 0) throw new Error(`--only: the page has no table of the benchmark "${name}"`)
    return found
  })
}

if (!isTrial) {
  if (run('git', 'status', '--porcelain') !== '') throw new Error('commit your changes first: the page names a commit')
  const [load = 0] = os.loadavg()
  if (load > MAX_LOAD) throw new Error(`the machine is busy: its load is ${load}, and must be under ${MAX_LOAD}`)
  run(process.execPath, 'scripts/build.ts')
}
// Single benchmarks do not need all the programs that the description names.
const description = options.only === undefined ? describeMachine() : undefined
mkdirSync(kept, { recursive: true })
const sections = chooseSections()
const measured = new Map(sections.map((section) => [section, measure(section) ?? []]))
const failed = sections.filter((section) => measured.get(section)?.length === 0).map(({ args }) => args.join(' '))
if (failed.length > 0) throw new Error(`the page is unchanged, because these failed: ${failed.join('; ')}`)
if (description !== undefined) rewrite(pageFile, [['run', description]])
for (const [section, rows] of measured)
  rewrite(pageFile, [[section.head, publish(section, results.selectRows(rows, section))]])
for (const [{ args, other = '' }, rows] of isTrial ? [] : measured) {
  // The README quotes only comparisons with dockerd.
  if (!other.startsWith('dockerd')) continue
  if (args[0] === 'start') rewrite(join(ROOT, 'README.md'), [['start-times', results.formatStartTimes(rows, other)]])
  if (args[0] === 'cluster') rewrite(join(ROOT, 'README.md'), [['cluster-times', results.formatClusterTimes(rows)]])
}
