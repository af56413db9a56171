/** Turns the names of parts, features, directories and files into jobs. HACKING.md describes the parts. */
import { existsSync, globSync, readFileSync, statSync } from 'node:fs'
import { join, relative, resolve } from 'node:path'
import { ROOT, type CommandJob, type IsolatedJob, type Job } from './contract.ts'
import { FEATURES, listFiles } from './features.ts'

/** What `npm test` runs. */
export const DEFAULT_PARTS = ['types', 'unit', 'seeds', 'quick']
export const BUILD: CommandJob = { kind: 'command', name: 'build', command: 'npm run -s build' }

/** These directories of test/ need root. Those with the longest files come first, so that a run ends evenly. */
const ROOT_DIRECTORIES = ['long', 'apps', 'chaos', 'e2e', 'traefik', 'escape', 'integration']
/** The files below such a directory share a process, because they import the same modules. */
const SHARED_DIRECTORY = /^test\/(unit\/(manager\/(stacks\/)?|[^/]+\/))?/
/** The parts of the simulator that belong to a feature. */
const SIMULATIONS: Readonly<Record<string, readonly string[]>> = {
  services: ['cluster', 'packing', 'corruption'],
  stacks: ['releases', 'stops', 'mixed'],
  nodes: ['raft', 'cluster', 'roles', 'moves'],
  volumes: ['volumes', 'replication'],
}

/** A string is the path of a test file. */
type Item = string | CommandJob | IsolatedJob

const PARTS: Readonly<Record<string, () => readonly Item[]>> = {
  types: () => [{ kind: 'command', name: 'types', command: 'npm run -s check:types' }],
  lint: () => [{ kind: 'command', name: 'lint', command: 'npm run -s lint', isBackground: true }],
  generated: () => [
    { kind: 'command', name: 'generated', command: 'scripts/generate.sh --check', needs: ['linux', 'protoc'] },
    { kind: 'command', name: 'openapi', command: 'node scripts/openapi.ts --check' },
    { kind: 'command', name: 'records', command: 'node scripts/records/main.ts --check' },
  ],
  build: () => [BUILD],
  unit: () => findFiles('test/{unit,scenarios,compliance}'),
  seeds: () => [simulate('--seed 1')],
  sim: () => [...expand('seeds'), ...readList('sim/seeds').map(simulate), ...findFiles('test/sim')],
  quick: () => readList('quick'),
  gate: () => [...[...DEFAULT_PARTS, 'generated', 'lint', 'sim'].flatMap(expand), ...readList('gate')],
  rest() {
    const inGate = [...readList('quick'), ...readList('gate')]
    return findFiles(`test/{${ROOT_DIRECTORIES.join()}}`).filter((file) => !inGate.includes(file))
  },
  ...Object.fromEntries(ROOT_DIRECTORIES.map((directory) => [directory, () => findFiles(`test/${directory}`)])),
  'escape-runc': () =>
    findFiles('test/escape').map((file) => ({ kind: 'isolated', file, env: { ESSAIM_TEST_RUNTIME: 'runc' } })),
  'escape-unchecked': () =>
    findFiles('test/escape').map((file) => ({ kind: 'isolated', file, env: { ESSAIM_TEST_UNCHECKED: '1' } })),
  attacks() {
    const pages = ['test/attacks.md', 'docs/reference/advisories.md'].map((page) =>
      readFileSync(join(ROOT, page), 'utf8'),
    )
    const named = pages.join('\n').match(/(?<=\| `)(unit|integration|e2e)\/\S+\.test\.ts/g) ?? []
    return named.map((file) => `test/${file}`)
  },
}

export const PART_NAMES: readonly string[] = Object.keys(PARTS)

/**
 * Returns the jobs in the order in which they should start. What is named twice runs once.
 * @throws if a name is unknown, or a listed file does not exist
 */
export function selectJobs(names: readonly string[]): readonly Job[] {
  const items = [...new Map(names.flatMap(expand).map((item) => [JSON.stringify(item), item])).values()]
  const files = items.filter((item) => typeof item === 'string')
  const plain = files.filter((file) => rankDirectory(file) < 0).sort()
  const groups = [...Map.groupBy(plain, (file) => SHARED_DIRECTORY.exec(file)?.[0]).values()]
  groups.sort((a, b) => measureBytes(b) - measureBytes(a))
  const isolated = files.filter((file) => rankDirectory(file) >= 0)
  isolated.sort((a, b) => rankDirectory(a) - rankDirectory(b) || measureBytes([b]) - measureBytes([a]))
  // Before a file that runs alone, all others must end. With those files last, that happens only once.
  const { alone = [], parallel = [] } = Object.groupBy(isolated, (file) => (runsAlone(file) ? 'alone' : 'parallel'))
  return [
    ...items.filter((item) => typeof item !== 'string'),
    ...groups.map((group): Job => ({ kind: 'shared', files: group })),
    ...parallel.map((file): Job => ({ kind: 'isolated', file })),
    ...alone.map((file): Job => ({ kind: 'isolated', file, runsAlone: true })),
  ]
}

function runsAlone(file: string): boolean {
  return /^\/\/ Runs alone: /m.test(readFileSync(resolve(ROOT, file), 'utf8'))
}

function expand(name: string): readonly Item[] {
  if (PART_NAMES.includes(name)) return PARTS[name]!()
  if (FEATURES.includes(name)) {
    const simulations = (SIMULATIONS[name] ?? []).map((part) => simulate(`--part ${part} --seeds 1..3`))
    return [...simulations, ...listFiles(name).filter((file) => !file.startsWith('test/long/'))]
  }
  if (!existsSync(resolve(ROOT, name))) {
    const known = `parts: ${PART_NAMES.join(', ')}\nfeatures: ${FEATURES.join(', ')}`
    throw new Error(`"${name}" is no part, feature, directory or file\n${known}`)
  }
  const path = relative(ROOT, resolve(ROOT, name))
  const files = path.endsWith('.test.ts') ? [path] : findFiles(path)
  const foreign = files.map((file) => /^test\/(laptop|npm|systems|vagrant|vm)\//.exec(file)?.[1]).find(Boolean)
  if (foreign !== undefined) throw new Error(`test/${foreign} needs another machine: npm run test:${foreign}`)
  return files
}

/** Returns the lines of test/NAME.txt, without comments. */
export function readList(name: string): readonly string[] {
  return readFileSync(join(ROOT, `test/${name}.txt`), 'utf8').match(/^[^#\s].*/gm) ?? []
}

function findFiles(directories: string): readonly string[] {
  const files = globSync(`${directories}/**/*.test.ts`, { cwd: ROOT })
  if (files.length === 0) throw new Error(`there are no tests in ${directories}`)
  return files
}

function simulate(flags: string): CommandJob {
  return { kind: 'command', name: `sim ${flags}`, command: `npm run -s sim -- ${flags}`, needs: ['linux'] }
}

/** Returns -1 for a file that needs no root. */
function rankDirectory(file: string): number {
  return ROOT_DIRECTORIES.findIndex((directory) => file.startsWith(`test/${directory}/`))
}

/** The size of tests is an estimate of their duration that nobody has to maintain. */
function measureBytes(files: readonly string[]): number {
  return files.reduce((sum, file) => sum + statSync(resolve(ROOT, file)).size, 0)
}
