/**
 * Clones build contexts from git repositories. Addresses have Docker's form: `https://host/name.git#branch:directory`.
 *
 * git runs in git-sandbox.ts.
 */
import { lstatSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { EssaimError, failedPrecondition, hasCode, invalidArgument } from '../../shared/base/errors.ts'
import { runProgram } from '../../shared/base/program.ts'
import type { LoopbackAccess } from '../../runtime/registry/index.ts'
import { resolveWithin } from '../../runtime/layers/index.ts'
import { withGit, type Git, type GitSandbox } from './git-sandbox.ts'

/** Timeout for each call of git. */
const GIT_TIMEOUT_MS = 10 * 60_000

export function isRepository(text: string): boolean {
  return /^(?:git:\/\/|ssh:\/\/|git@|github\.com\/)/.test(text) || /^https?:\/\/[^#]+\.git(?:[#?]|$)/.test(text)
}

export interface CloneOptions {
  readonly keepsGitDirectory?: boolean
  /** The clone fails unless the id of its commit starts with this. */
  readonly commit?: string
}

/**
 * Clones a repository and its submodules into an empty directory.
 * @returns the requested subdirectory
 * @throws failed-precondition `git-missing`; invalid-argument `bad-context`, `wrong-digest`; permission-denied
 * `link-local-address`, `loopback-address`
 */
export async function cloneRepository(
  text: string,
  directory: string,
  signal: AbortSignal,
  loopback: LoopbackAccess,
  options: CloneOptions = {},
): Promise<string> {
  const [address = '', fragment = ''] = text.split('#', 2)
  const [reference = '', subdirectory = ''] = fragment.split(':', 2)
  if (reference.startsWith('-')) throw invalidArgument('bad-context', `invalid refspec: ${reference}`)
  if (/^(?:ssh:\/\/|git@)/.test(address))
    throw invalidArgument(
      'bad-context',
      `cannot fetch ${address}: a build has no keys for SSH; use https://, or send the files as the context`,
    )
  if (address.includes('.git?'))
    throw invalidArgument(
      'bad-context',
      'a query in the address of a repository is not supported: use #BRANCH:DIRECTORY',
    )
  const url = address.startsWith('github.com/') ? `https://${address}` : address
  await checkOut(url, reference === '' ? 'HEAD' : reference, { directory, signal, loopback }, options)
  await runProgram('chown', ['--recursive', '--no-dereference', '0:0', directory], {
    timeoutMs: GIT_TIMEOUT_MS,
    signal,
  })
  if (options.keepsGitDirectory !== true) await rm(join(directory, '.git'), { recursive: true, force: true })
  const found = resolveWithin(directory, subdirectory)
  if (found === undefined || !lstatSync(found).isDirectory())
    throw invalidArgument('bad-context', `there is no directory ${subdirectory} in ${url}`)
  return found
}

async function checkOut(
  url: string,
  reference: string,
  sandbox: Pick<GitSandbox, 'directory' | 'signal' | 'loopback'>,
  { keepsGitDirectory = false, commit = '' }: CloneOptions,
): Promise<void> {
  // `URL` normalises the host of an `http:` address (lower case, `127.1` to `127.0.0.1`), but not of a `git:` address.
  const host = URL.parse(url.replace(/^git:/, 'http:'))?.hostname ?? ''
  // Only network protocols are allowed, also for submodules.
  const env = { GIT_ALLOW_PROTOCOL: 'http:https:git' }
  try {
    await withGit({ ...sandbox, host, env, timeoutMs: GIT_TIMEOUT_MS }, async (git) => {
      await git('init', '--quiet')
      // Submodules may have addresses relative to this one.
      await git('remote', 'add', 'origin', url)
      await git('fetch', '--quiet', '--depth', '1', '--no-tags', 'origin', reference)
      await git('checkout', '--quiet', 'FETCH_HEAD')
      if (commit !== '') await checkCommit(git, commit)
      await git('submodule', '--quiet', 'update', '--init', '--recursive', '--depth', '1')
      if (keepsGitDirectory) await forgetLogin(git, url)
    })
  } catch (error) {
    if (hasCode(error, 'git-missing'))
      throw failedPrecondition('git-missing', "unable to prepare context: unable to find 'git'", {
        hint: 'install git on this node, or send the context as an archive',
      })
    if (!(error instanceof EssaimError) || error.code !== 'git-failed') throw error
    throw invalidArgument('bad-context', `unable to prepare context: ${error.message}`, { cause: error })
  }
}

async function checkCommit(git: Git, expected: string): Promise<void> {
  const found = (await git('rev-parse', 'HEAD')).trim()
  if (!found.startsWith(expected))
    throw invalidArgument('wrong-digest', `expected checksum to match ${expected}, got ${found}`)
}

/** Removes the user and password of the address from `.git`, which goes into an image. */
async function forgetLogin(git: Git, url: string): Promise<void> {
  await git('remote', 'set-url', 'origin', url.replace(/\/\/[^/]*@/, '//'))
  await git('submodule', '--quiet', 'sync', '--recursive')
}
