/**
 * Clones build contexts from git repositories. Addresses have Docker's form: `https://host/name.git#branch:folder`.
 *
 * A repository is untrusted input to a large program. So git runs as a user without rights and without configuration
 * files, and all its processes end with it. It connects only through git-proxy.ts.
 */
import { chmodSync, chownSync, lstatSync, writeFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { EssaimError, failedPrecondition, invalidArgument, messageOf, hasCode } from '../base/errors.ts'
import { runProgram } from '../base/program.ts'
import { DOWNLOAD_HEADER, type LoopbackAccess } from '../runtime/registry/index.ts'
import { resolveWithin } from '../runtime/layers/index.ts'
import { GitProxy, TUNNEL_SCRIPT } from './git-proxy.ts'

/** Time limit for each call of git. */
const GIT_TIMEOUT_MS = 10 * 60_000

/** Memory limit for each process of git. A few nested trees can describe billions of files. */
const GIT_MEMORY_KIB = 2 << 20

/** The user and group `nobody`, who own no files. */
const NOBODY = 65_534

/** Shell script that runs git. It mounts the folder on /tmp, because `nobody` cannot reach it below the data root. */
const GIT_AS_NOBODY =
  `mount --bind "$0" /tmp && cd /tmp && ulimit -d ${GIT_MEMORY_KIB} && ` +
  `exec setpriv --reuid=${NOBODY} --regid=${NOBODY} --clear-groups --bounding-set=-all --inh-caps=-all ` +
  `--no-new-privs --pdeathsig=KILL -- git -c "http.extraHeader=${DOWNLOAD_HEADER}: 1" "$@"`

/** Path of `TUNNEL_SCRIPT` in the folder. A repository cannot put files there. */
const TUNNEL = '.git/tunnel'

/** No configuration, hooks or prompts. Only network protocols are allowed, also for submodules. */
const ENVIRONMENT = {
  PATH: process.env['PATH'] ?? '/usr/bin:/bin',
  HOME: '/nonexistent',
  LC_ALL: 'C',
  GIT_ALLOW_PROTOCOL: 'http:https:git',
  GIT_CONFIG_GLOBAL: '/dev/null',
  GIT_CONFIG_NOSYSTEM: '1',
  GIT_PROXY_COMMAND: `/tmp/${TUNNEL}`,
  GIT_TEMPLATE_DIR: '',
  GIT_TERMINAL_PROMPT: '0',
}

/** Exit code of a shell and of setpriv if the program does not exist. */
const NO_SUCH_PROGRAM = 127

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
  using proxy = new GitProxy(URL.parse(url.replace(/^git:/, 'http:'))?.hostname ?? '', loopback)
  const env = { ...ENVIRONMENT, ...(await proxy.listen()) }
  const git = (...args: readonly string[]): Promise<void> => runGit(folder, args, env, signal)
  chownSync(folder, NOBODY, NOBODY)
  await git('init', '--quiet')
  writeFileSync(join(folder, TUNNEL), TUNNEL_SCRIPT)
  chmodSync(join(folder, TUNNEL), 0o755)
  // Submodules may have addresses relative to this one.
  await git('remote', 'add', 'origin', url)
  try {
    await git('fetch', '--quiet', '--depth', '1', '--no-tags', 'origin', reference)
    await git('checkout', '--quiet', 'FETCH_HEAD')
    await git('submodule', '--quiet', 'update', '--init', '--recursive', '--depth', '1')
  } catch (error) {
    signal.throwIfAborted()
    const { failure: cause } = proxy
    if (cause === undefined) throw error
    if (cause instanceof EssaimError) throw cause
    throw invalidArgument('bad-context', `unable to prepare context: git cannot connect: ${messageOf(cause)}`, {
      cause,
    })
  }
}

/** Runs git in the folder. When this returns or throws, git and its child processes have ended. */
async function runGit(
  folder: string,
  args: readonly string[],
  env: NodeJS.ProcessEnv,
  signal: AbortSignal,
): Promise<void> {
  const command = ['--mount', '--pid', '--fork', '--kill-child', '--', 'sh', '-c', GIT_AS_NOBODY, folder, ...args]
  try {
    await runProgram('unshare', command, { env, signal, timeoutMs: GIT_TIMEOUT_MS })
  } catch (error) {
    if (!hasCode(error, 'program-failed')) throw error
    if (error.facts['exitCode'] === NO_SUCH_PROGRAM)
      throw failedPrecondition('git-missing', "unable to prepare context: unable to find 'git'", {
        hint: 'install git on this node, or send the context as an archive',
      })
    const reason = String(error.facts['reason'])
    throw invalidArgument('bad-context', `unable to prepare context: git ${args[0] ?? ''} failed: ${reason}`)
  }
}
