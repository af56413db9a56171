/** Asks git about the files of a project. A failure of git is never taken for the answer that a file is untracked. */
import { existsSync, lstatSync, readFileSync, realpathSync } from 'node:fs'
import { homedir } from 'node:os'
import { join, resolve } from 'node:path'
import { resolvePath } from '../../shared/base/clean-path.ts'
import { EssaimError, failedPrecondition, unlessErrno } from '../../shared/base/errors.ts'
import { runProgram, type ProgramResult } from '../../shared/base/program.ts'
import type { GitRepository } from '../../shared/compose/conversion.ts'
import { dirname, type ComposeDirectory } from '../../shared/compose/files.ts'
import { isBelow } from '../../shared/compose/project-mounts.ts'
import { toComposePath, toLocalPath } from './directory.ts'

/** Enough for a large repository on a cold disk. */
const GIT_TIMEOUT_MS = 60_000
/** A downloaded directory may have a `.git/config` that names programs: as its monitor, or for signatures. */
const SAFE_OPTIONS = [
  '-c',
  'core.fsmonitor=false',
  '-c',
  'log.showSignature=false',
  '--no-optional-locks',
  '--literal-pathspecs',
]

/** A git that is missing, or does not end, has the exit code -1. */
export async function runGit(directory: string, ...args: readonly string[]): Promise<ProgramResult> {
  // The configuration could also name a program that fetches objects.
  const env = { ...process.env, GIT_ALLOW_PROTOCOL: '', GIT_NO_LAZY_FETCH: '1' }
  const options = { timeoutMs: GIT_TIMEOUT_MS, env, anyExitCode: true }
  try {
    return await runProgram('git', ['-C', toLocalPath(directory), ...SAFE_OPTIONS, ...args], options)
  } catch (error) {
    if (error instanceof EssaimError) return { exitCode: -1, stdout: '', stderr: error.message }
    throw error
  }
}

/** @param question what git should have said, such as `which files it tracks` */
export const toGitFailure = (directory: string, question: string, { stderr }: ProgramResult): Error =>
  failedPrecondition(
    'git-failed',
    `${toLocalPath(directory)} is in a repository, but git cannot say ${question}. Nothing was changed; make "git status" work there:\n${stderr.trim()}`,
  )

/** Returns the innermost directory around a path that has a `.git`. */
export function findTop(path: string): string | undefined {
  if (existsSync(toLocalPath(`${path}/.git`))) return path
  return path === '/' ? undefined : findTop(dirname(path))
}

/** What git says about some directories. Each is asked by itself, because it may be in another repository. */
export class TrackedFiles {
  /** The tracked files, and the directories around them. */
  readonly #tracked = new Set<string>()
  /** As git has listed them. */
  readonly #files: string[] = []
  #submodules: readonly string[] | undefined
  /** By the top of a repository. */
  readonly #excludes = new Map<string, string>()
  /** By directory. They are thrown only if somebody asks about a file there. */
  readonly #failures = new Map<string, Error>()

  /** @param directories absolute paths, which may be missing */
  static async read(files: ComposeDirectory, directories: readonly string[]): Promise<TrackedFiles> {
    const result = new TrackedFiles()
    for (const directory of new Set(directories)) {
      const top = findTop(directory)
      if (top !== undefined && !result.#excludes.has(top)) result.#excludes.set(top, await readExcludes(top))
      if (files.inspect?.(directory)?.kind === 'directory') await result.#list(directory)
    }
    return result
  }

  /** See `Conversion`. @throws failed-precondition `git-failed` */
  readonly isTracked = (path: string): boolean => {
    // On macOS, git and the file system may write an accent in different ways.
    if (this.#tracked.has(path.normalize())) return true
    for (const [directory, failure] of this.#failures) if (isBelow(path, directory)) throw failure
    return false
  }

  /** See `Conversion`. */
  readonly findRepository = (path: string): GitRepository | undefined => {
    const top = findTop(path)
    if (top === undefined) return undefined
    // git lists a directory only for a submodule that is not checked out.
    const listSubmodules = () => (this.#submodules ??= this.#files.filter(isDirectory))
    return { top, excludes: this.#excludes.get(top) ?? '', listSubmodules }
  }

  async #list(directory: string): Promise<void> {
    const listing = await runGit(directory, 'ls-files', '-z', '--recurse-submodules')
    if (listing.exitCode !== 0) {
      const isInRepository = findTop(toComposePath(realpathSync(toLocalPath(directory)))) !== undefined
      if (isInRepository) this.#failures.set(directory, toGitFailure(directory, 'which files it tracks', listing))
      return
    }
    for (const name of listing.stdout.split('\0').filter(Boolean)) {
      const file = resolvePath(directory, name)
      this.#files.push(file)
      for (let path = file.normalize(); path !== '/' && !this.#tracked.has(path); path = dirname(path))
        this.#tracked.add(path)
    }
  }
}

const isDirectory = (path: string): boolean =>
  unlessErrno(['ENOENT', 'ENOTDIR', 'EACCES'], () => lstatSync(toLocalPath(path)))?.isDirectory() === true

/** Returns the patterns that apply without a `.gitignore`. The repository's own configuration could name any file. */
async function readExcludes(top: string): Promise<string> {
  const [ofUser, ofRepository] = await Promise.all([
    runGit(top, 'config', '--global', '--path', 'core.excludesFile'),
    runGit(top, 'rev-parse', '--git-path', 'info/exclude'),
  ])
  const defaultFile = join(process.env['XDG_CONFIG_HOME'] || join(homedir(), '.config'), 'git/ignore')
  const paths = [ofUser.stdout.trim() || defaultFile, ofRepository.stdout.trim()].filter((path) => path !== '')
  // git skips these files too, if it cannot read them.
  const read = (path: string): string =>
    unlessErrno(['ENOENT', 'ENOTDIR', 'EACCES'], () => readFileSync(resolve(toLocalPath(top), path), 'utf8')) ?? ''
  return paths.map(read).join('\n')
}
