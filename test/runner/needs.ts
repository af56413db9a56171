/**
 * Finds what tests need, and what this machine lacks.
 *
 * A need is a key of `SYSTEM_PROBES`, or the name of a program. A module declares its needs in a comment such as
 * `// Needs: restic rclone`, and a test file has the needs of all modules that it imports.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { delimiter, dirname, join, resolve } from 'node:path'
import { FIRST_COMMIT, PREVIOUS_COMMIT } from '../kit/previous-commit.ts'
import { ROOT, type Job, type Skip } from './contract.ts'

/** What every node needs to run a container. */
const NODE_NEEDS = ['linux', 'namespaces', 'ip', 'nsenter', 'nft', 'crun', 'conmon', 'bwrap', 'tini', 'busybox', 'curl']
/** Tests that have these words expect the programs, file systems and sockets of Linux. */
const SYSTEM_USE = /'node:(child_process|net|dgram|http|tls)|mkdtemp/

const IMPORT = /^(?:import|export)(?! type )(?:[\w\s{},*]+from)? '([^']+)'/gm

interface Module {
  readonly exists: boolean
  readonly needs: readonly string[]
  /** Absolute paths. */
  readonly imports: readonly string[]
}

const modules = new Map<string, Module>()

function readModule(path: string): Module {
  // A test whose import is missing fails with a better message than the runner could give.
  const exists = existsSync(path)
  const text = exists ? readFileSync(path, 'utf8') : ''
  const specifiers = [...text.matchAll(IMPORT)].map(([, specifier = '']) => specifier)
  const needs = /^\/\/ Needs: (.+)$/m.exec(text)?.[1]?.split(' ') ?? []
  const isProduct = path.startsWith(join(ROOT, 'src'))
  const usesSystem = !isProduct && SYSTEM_USE.test(text)
  if (usesSystem || specifiers.includes('koffi')) needs.unshift('linux')
  const imports = specifiers.filter((each) => each.startsWith('.')).map((each) => resolve(dirname(path), each))
  return { exists, needs, imports }
}

function getModule(path: string): Module {
  const module = modules.get(path) ?? readModule(path)
  modules.set(path, module)
  return module
}

/** Returns the absolute paths of a file and of all modules that it imports, also indirectly. */
export function listModules(file: string): readonly string[] {
  const paths = new Set([resolve(ROOT, file)])
  // The loop also visits the paths that it adds.
  for (const path of paths) for (const imported of getModule(path).imports) paths.add(imported)
  return [...paths].filter((path) => getModule(path).exists)
}

export function findFileNeeds(file: string): readonly string[] {
  return [...new Set(listModules(file).flatMap((path) => getModule(path).needs))]
}

export function findNeeds(job: Job): readonly string[] {
  switch (job.kind) {
    case 'command':
      return job.needs ?? []
    case 'shared':
      return job.files.flatMap(findFileNeeds)
    case 'isolated':
      return [...NODE_NEEDS, ...findFileNeeds(job.file)]
  }
}

/** Returns why a need is not met, or undefined if it is. */
export type Probe = (need: string) => string | undefined

const SYSTEM_PROBES: Readonly<Record<string, () => string | undefined>> = {
  linux: () => (process.platform === 'linux' ? undefined : 'this system is not Linux'),
  namespaces() {
    const { status, stderr } = spawnSync(join(ROOT, 'deploy/hosts/check.sh'), { encoding: 'utf8' })
    return status === 0 ? undefined : stderr.trim()
  },
  'gnu-tar'() {
    const { stdout, error } = spawnSync('tar', ['--version'], { encoding: 'utf8' })
    return error === undefined && stdout.includes('GNU tar') ? undefined : "this system's tar is not GNU tar"
  },
  'git-history': () => probeCommit(PREVIOUS_COMMIT),
  'first-build': () => probeCommit(FIRST_COMMIT),
}

function probeCommit(commit: string): string | undefined {
  const { status } = spawnSync('git', ['-C', ROOT, 'cat-file', '-e', `${commit}^{commit}`])
  return status === 0 ? undefined : `commit ${commit} is missing: use a clone with git's whole history`
}

export function isProgram(need: string): boolean {
  return !(need in SYSTEM_PROBES)
}

/** Returns a probe for the needs that no installation can meet. It examines each only once. */
export function createSystemProbe(): Probe {
  const known = new Map<string, string | undefined>()
  return (need) => {
    if (!known.has(need)) known.set(need, SYSTEM_PROBES[need]?.())
    return known.get(need)
  }
}

export const probeProgram: Probe = (need) => {
  const directories = (process.env['PATH'] ?? '').split(delimiter)
  const isMissing = isProgram(need) && !directories.some((directory) => existsSync(join(directory, need)))
  return isMissing ? `the program ${need} is not installed` : undefined
}

/** Divides the jobs into those that can run, and the files and commands with an unmet need. */
export function keepPossible(all: readonly Job[], probe: Probe): { jobs: readonly Job[]; leftOut: readonly Skip[] } {
  const leftOut: Skip[] = []
  const admit = (name: string, needs: readonly string[]): boolean => {
    const reason = needs.map(probe).find((each) => each !== undefined)
    if (reason !== undefined) leftOut.push({ name, reason })
    return reason === undefined
  }
  const jobs = all.flatMap((job): Job[] => {
    if (job.kind !== 'shared') return admit(job.kind === 'command' ? job.name : job.file, findNeeds(job)) ? [job] : []
    const files = job.files.filter((file) => admit(file, findFileNeeds(file)))
    return files.length === 0 ? [] : [{ ...job, files }]
  })
  return { jobs, leftOut }
}
