/**
 * The commands that a user of Compose types, at a usual size and at ten times that.
 *
 *     scripts/install-test-packages.sh bench
 *     npm run bench -- commands [--json] [--only REGEXP] [--scales 1,10] [--rounds 3] [--alone]
 *
 * `--only` matches the names of the cases, such as `^ps,` or `files$`. At scale 1, a project has 10 services, or 5,000
 * source files, or a file of 100 MB to copy.
 *
 * Peer: Compose 2.26 with dockerd 26.1, in the same run. It gets changed files by `COPY .` in all cases, because its
 * bind mount reaches no other machine and keeps no version. The CPU time includes the client and all that runs on the
 * node. So it also has the node's idle work, which adds up if a busy machine makes a command slow.
 */
import { execFileSync } from 'node:child_process'
import { randomBytes, randomInt, randomUUID } from 'node:crypto'
import { appendFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { formSwarm, startPair } from './kit/engines.ts'
import { BenchProject } from './kit/projects.ts'
import { alternate, rowsOf, type Measured } from './kit/rounds.ts'
import { print, row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    alone: { type: 'boolean' },
    only: { type: 'string', default: '' },
    scales: { type: 'string', default: '1,10' },
    rounds: { type: 'string', default: '3' },
  },
})
const rounds = Number(options.rounds)

type Step = (project: BenchProject) => Promise<Measured>

interface Case {
  readonly name: string
  readonly step: Step
  /** Runs once before the rounds. */
  readonly needs?: Step
  /** Also reports how much each round adds to the engine's data root. */
  readonly keepsFiles?: boolean
}

/** Cases that share a running project. Its first `up` and its `down` happen once, and are measured too. */
interface Suite {
  readonly describe: (name: string) => string
  readonly write: (project: BenchProject) => void
  readonly cases: readonly Case[]
}

const compose =
  (...args: readonly string[]): Step =>
  (project) =>
    project.compose(...args)

function servicesSuite(count: number): Suite {
  const changeService: Step = (project) => {
    project.writeServices(count, randomUUID())
    return project.compose('up', '-d')
  }
  return {
    describe: (name) => `${name}, ${count} services`,
    write: (project) => project.writeServices(count, 'first'),
    cases: [
      { name: 'up without changes', step: compose('up', '-d') },
      { name: 'up with one changed service', step: changeService },
      { name: 'ps', step: compose('ps') },
      { name: 'logs', step: compose('logs') },
      { name: 'config', step: compose('config') },
      { name: 'exec', step: compose('exec', '-T', 's0', 'true') },
      { name: 'run', step: compose('run', '--rm', '-T', 's0', 'true') },
      { name: 'restart of one service', step: compose('restart', 's0') },
    ],
  }
}

function sourcesSuite(way: 'mount' | 'build', count: number): Suite {
  let paths: readonly string[] = []
  const up = compose('up', '-d', '--build')
  const changeLine: Step = (project) => {
    appendFileSync(join(project.directory, paths[randomInt(count)]!), `\n// ${randomUUID()}`)
    return up(project)
  }
  return {
    describe: (name) =>
      `${name}, ${way === 'mount' ? '`.:/app:ro`' : '`COPY .`'} of ${count.toLocaleString('en-US')} files`,
    write(project) {
      project.writeApplication(project.engine.kind === 'dockerd' ? 'build' : way)
      paths = project.writeSources(count)
    },
    cases: [
      { name: 'up without changes', step: up },
      { name: 'up with one changed line', step: changeLine, keepsFiles: true },
    ],
  }
}

function copySuite(megabytes: number): Suite {
  const copyOut: Step = (project) => {
    rmSync(join(project.directory, 'copy'), { force: true })
    return project.compose('cp', 's0:/large', 'copy')
  }
  const copyIn = compose('cp', 'large', 's0:/large')
  return {
    describe: (name) => `${name}, a file of ${megabytes.toLocaleString('en-US')} MB`,
    write(project) {
      project.writeServices(1, 'first')
      for (let size = 0; size < megabytes; size += 1) appendFileSync(join(project.directory, 'large'), randomBytes(1e6))
    },
    cases: [
      { name: 'cp in', step: copyIn },
      { name: 'cp out', step: copyOut, needs: copyIn },
    ],
  }
}

await using pair = await startPair({ peer: !options.alone })
const engines = options.alone ? [pair.ours] : [pair.ours, pair.peer]
for (const engine of engines) if (engine.kind !== 'dockerd') await formSwarm([engine])

/** Counts a file with several links once. */
function measureMegabytes({ engine }: BenchProject): number {
  const usage = execFileSync('du', ['-sxk', join(engine.host.stateDir, 'data')], { encoding: 'utf8' })
  return Number.parseInt(usage) * 1.024e-3
}

async function runSuite({ describe, write, cases }: Suite, stack: string): Promise<void> {
  const isWanted = (name: string): boolean => new RegExp(options.only).test(describe(name))
  if (!['first up', 'down', ...cases.map(({ name }) => name)].some(isWanted)) return
  const projects = engines.map((engine) => new BenchProject(engine, stack))
  const measure = async (name: string, step: Step, count: number): Promise<void> => {
    const measured = await alternate(engines, count, (engine) => step(projects[engines.indexOf(engine)]!))
    if (isWanted(name)) print(rowsOf(describe(name), measured))
  }
  for (const project of projects) write(project)
  await measure('first up', compose('up', '-d'), 1)
  for (const { name, step, needs, keepsFiles } of cases.filter(({ name }) => isWanted(name))) {
    if (needs) for (const project of projects) await needs(project)
    const before = keepsFiles ? projects.map(measureMegabytes) : []
    await measure(name, step, rounds)
    const [ours, peer] = before.map((size, at) => (measureMegabytes(projects[at]!) - size) / rounds)
    if (ours !== undefined) print([row(`${describe(name)}: disk`, ours, 'MB', peer)])
  }
  await measure('down', compose('down'), 1)
  for (const { directory } of projects) rmSync(directory, { recursive: true })
}

for (const scale of options.scales.split(',').map(Number)) {
  const files = 5_000 * scale
  const suites = [servicesSuite(10 * scale), sourcesSuite('mount', files), sourcesSuite('build', files)]
  for (const [index, suite] of [...suites, copySuite(100 * scale)].entries())
    await runSuite(suite, `app${index}x${scale}`)
}
