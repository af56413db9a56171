/** Says what the project's directory is, so that the cluster can notice the wrong one. It also works without git. */
import type { ReleaseRequest } from '../../shared/api-types/releases.ts'
import { runProgram } from '../../shared/base/program.ts'
import { basename, dirname } from '../../shared/compose/files.ts'
import type { ComposeFile } from '../../shared/compose/load.ts'
import { listMountedDirectories } from '../../shared/compose/project-mounts.ts'
import { routingOf } from '../../shared/compose/routes.ts'
import { listEnvPaths } from '../../shared/compose/variables/env-files.ts'
import { toLocalPath } from './directory.ts'

const GIT_TIMEOUT_MS = 5_000
/** So many newer commits are searched for a rewritten one. */
const MAX_SEARCHED_COMMITS = 1_000
/** They are stored with each release. Further ones are left out. */
const MAX_MARKS = 200
/** Most projects have these. */
const COMMON_FILE = /^(\.|dockerfile|readme|license)|\.ya?ml$/i

/** Returns undefined if git fails, or is not installed. */
async function runGit(directory: string, ...args: readonly string[]): Promise<string | undefined> {
  // A downloaded directory may have a `.git/config` that names programs: as its monitor, for signatures, or to fetch
  // objects.
  const safe = [
    '-c',
    'core.fsmonitor=false',
    '-c',
    'log.showSignature=false',
    '--no-optional-locks',
    '--literal-pathspecs',
  ]
  const options = { timeoutMs: GIT_TIMEOUT_MS, env: { ...process.env, GIT_ALLOW_PROTOCOL: '', GIT_NO_LAZY_FETCH: '1' } }
  const result = await runProgram('git', ['-C', toLocalPath(directory), ...safe, ...args], options).catch(
    () => undefined,
  )
  return result?.stdout.trim()
}

/** Returns the paths of the project's env files that are not in git. */
export async function findLocalFiles(file: ComposeFile): Promise<ReadonlySet<string>> {
  const local = new Set<string>()
  for (const path of listEnvPaths(file)) {
    const tracked = await runGit(dirname(path), 'ls-files', '--', basename(path))
    if (!tracked) local.add(path)
  }
  return local
}

/**
 * Returns `ReleaseInput.isTracked` for the directories that the project mounts. Each is asked by itself, because it may
 * be in another repository. Without git, nothing is tracked.
 */
export async function findTrackedFiles(file: ComposeFile): Promise<(path: string) => boolean> {
  const tracked = new Set<string>()
  for (const directory of listMountedDirectories(file)) {
    const listing = (await runGit(directory, 'ls-files', '-z', '--recurse-submodules')) ?? ''
    for (const name of listing.normalize().split('\0').filter(Boolean))
      for (let path = `${directory.normalize()}/${name}`; path !== '/' && !tracked.has(path); path = dirname(path))
        tracked.add(path)
  }
  // On macOS, git and the file system may write an accent in different ways.
  return (path) => tracked.has(path.normalize())
}

type Checkout = Pick<ReleaseRequest, 'Commit' | 'CommitSubject' | 'CommitAuthor' | 'Project'>

/** @param runningCommit as the cluster names it. Any deployer can have chosen that text */
export async function describeCheckout(file: ComposeFile, runningCommit = ''): Promise<Checkout> {
  const { workingDir } = file.directory
  const project = { Folder: basename(workingDir), Marks: listMarks(file), LacksCommit: false }
  const head = await runGit(workingDir, 'log', '-1', '--format=%H%n%an%n%s')
  if (head === undefined) return { Project: project }
  const [commit = '', CommitAuthor = '', CommitSubject = ''] = head.split('\n')
  const [, running = commit] = /^([\da-f]{40,64})(?:-dirty)?$/.exec(runningCommit) ?? []
  const [changes, LacksCommit] = await Promise.all([
    runGit(workingDir, 'status', '--porcelain', '--', '.'),
    running !== commit && lacksCommit(workingDir, running),
  ])
  return {
    Commit: changes === '' ? commit : `${commit}-dirty`,
    CommitSubject,
    CommitAuthor,
    Project: { ...project, LacksCommit },
  }
}

/** A commit that was amended or rebased keeps its author and author date. A squashed commit may keep its files. */
async function lacksCommit(directory: string, commit: string): Promise<boolean> {
  if ((await runGit(directory, 'merge-base', '--is-ancestor', commit, 'HEAD')) !== undefined) return false
  if ((await runGit(directory, 'rev-parse', '--is-shallow-repository')) !== 'false') return false
  const listTraits = async (...range: readonly string[]): Promise<ReadonlySet<string>> =>
    new Set((await runGit(directory, 'log', '--format=%T%n%at %ae', ...range, '--'))?.split('\n'))
  const [commitTraits, newer] = await Promise.all([
    listTraits('-1', commit),
    listTraits(`-${MAX_SEARCHED_COMMITS}`, `${commit}..HEAD`),
  ])
  return commitTraits.isDisjointFrom(newer)
}

/** Returns names that the same project has on every machine. */
function listMarks({ project, directory }: ComposeFile): readonly string[] {
  const ofServices = [...project.services].flatMap(([name, service]) => {
    const { image, environment = {}, labels, deploy } = service
    const routing = [...routingOf(labels), ...routingOf(deploy?.labels)]
    return [
      `service ${name} ${image?.replace(/[:@][^/]*$/, '') ?? ''}`,
      ...routing.filter(([key]) => key.endsWith('.rule')).map(([, rule]) => `rule ${rule}`),
      ...Object.keys(environment).map((key) => `variable ${key}`),
    ]
  })
  const top = directory.inspect?.(directory.workingDir)
  const isBuilt = [...project.services.values()].some(({ build }) => build !== undefined)
  // A file that builds nothing may lie in any directory.
  const names = isBuilt && top?.kind === 'directory' ? top.names.filter((name) => !COMMON_FILE.test(name)) : []
  const volumes = [...project.volumes.keys()].map((name) => `volume ${name}`)
  return [...new Set([...ofServices, ...volumes, ...names.map((name) => `file ${name}`)])].slice(0, MAX_MARKS)
}
