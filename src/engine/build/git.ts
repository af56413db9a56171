/**
 * Clones build contexts from git repositories. Addresses have Docker's form: `https://host/name.git#branch:folder`.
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
import { withGit } from './git-sandbox.ts'

/** Time limit for each call of git. */
const GIT_TIMEOUT_MS = 10 * 60_000

export function isRepository(text: string): boolean {
  return /^(?:git:\/\/|ssh:\/\/|git@|github\.com\/)/.test(text) || /^https?:\/\/[^#]+\.git(?:#|$)/.test(text)
}

/**
 * Clones a repository and its submodules into an empty folder.
 * @returns the requested subfolder
 * @throws failed-precondition `git-missing`; invalid-argument `bad-context`; permission-denied `link-local-address`,
 * `loopback-address`
 */
export async function cloneRepository(
  text: string,
  folder: string,
  signal: AbortSignal,
  loopback: LoopbackAccess,
): Promise<string> {
  const [address = '', fragment = ''] = text.split('#', 2)
  const [reference = '', subfolder = ''] = fragment.split(':', 2)
  if (reference.startsWith('-')) throw invalidArgument('bad-context', `invalid refspec: ${reference}`)
  if (/^(?:ssh:\/\/|git@)/.test(address))
    throw invalidArgument(
      'bad-context',
      `cannot fetch ${address}: a build has no keys for SSH; use https://, or send the files as the context`,
    )
  const url = address.startsWith('github.com/') ? `https://${address}` : address
  await checkOut(url, reference === '' ? 'HEAD' : reference, folder, signal, loopback)
  await runProgram('chown', ['--recursive', '--no-dereference', '0:0', folder], { timeoutMs: GIT_TIMEOUT_MS, signal })
  await rm(join(folder, '.git'), { recursive: true, force: true })
  const found = resolveWithin(folder, subfolder)
  if (found === undefined || !lstatSync(found).isDirectory())
    throw invalidArgument('bad-context', `there is no folder ${subfolder} in ${url}`)
  return found
}

async function checkOut(
  url: string,
  reference: string,
  folder: string,
  signal: AbortSignal,
  loopback: LoopbackAccess,
): Promise<void> {
  // `URL` normalises the host of an `http:` address (lower case, `127.1` to `127.0.0.1`), but not that of a `git:` one.
  const host = URL.parse(url.replace(/^git:/, 'http:'))?.hostname ?? ''
  // Only network protocols are allowed, also for submodules.
  const env = { GIT_ALLOW_PROTOCOL: 'http:https:git' }
  try {
    await withGit({ folder, host, loopback, env, signal, timeoutMs: GIT_TIMEOUT_MS }, async (git) => {
      await git('init', '--quiet')
      // Submodules may have addresses relative to this one.
      await git('remote', 'add', 'origin', url)
      await git('fetch', '--quiet', '--depth', '1', '--no-tags', 'origin', reference)
      await git('checkout', '--quiet', 'FETCH_HEAD')
      await git('submodule', '--quiet', 'update', '--init', '--recursive', '--depth', '1')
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
