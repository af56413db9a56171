/**
 * Runs git on a repository that nobody trusts.
 *
 * A repository is untrusted input to a large program. So git runs in a sandbox, as a user of its own and without
 * configuration files. It connects only through git-proxy.ts.
 */
import { chownSync } from 'node:fs'
import { EssaimError, failedPrecondition, hasCode, messageOf, unavailable } from '../../shared/base/errors.ts'
import { OWN_USERS } from '../../shared/base/own-users.ts'
import { asUser, runConfinedToEnd } from '../../runtime/confined/index.ts'
import { DOWNLOAD_HEADER, type LoopbackAccess } from '../../runtime/registry/index.ts'
import { GitProxy, TUNNEL_SCRIPT } from './git-proxy.ts'

export interface GitSandbox {
  /** An empty directory. git sees it as /tmp, and starts there. */
  readonly directory: string
  /** The repository's host, as its address names it. */
  readonly host: string
  readonly loopback: LoopbackAccess
  /** It must have `GIT_ALLOW_PROTOCOL`. The values of `SSH_KEY` and `CA_PEM` become /run/key and /run/ca, in memory. */
  readonly env: Readonly<Record<string, string>>
  readonly maxFileBytes?: number
  /** For each call of git. */
  readonly timeoutMs: number
  readonly signal: AbortSignal
}

/** Runs git, and returns its output. When this returns or throws, git and its child processes have exited. */
export type Git = (...args: readonly string[]) => Promise<string>

/** The program through which git and ssh connect to a host and a port. */
export const TUNNEL = '/run/tunnel'

/** Memory limit for each process of git. A few nested trees can describe billions of files. */
const GIT_MEMORY_BYTES = 2 * 2 ** 30

/** The modes of the files must not depend on the umask of essaimd. */
const GIT = ['sh', '-c', 'umask 022 && exec git "$@"', 'git', '-c', `http.extraHeader=${DOWNLOAD_HEADER}: 1`]

const NETWORK_COMMANDS = ['fetch', 'ls-remote', 'submodule']

/** No configuration, hooks or prompts. */
const ENVIRONMENT = {
  HOME: '/nonexistent',
  GIT_CONFIG_GLOBAL: '/dev/null',
  GIT_CONFIG_NOSYSTEM: '1',
  GIT_PROXY_COMMAND: TUNNEL,
  GIT_TEMPLATE_DIR: '',
  GIT_TERMINAL_PROMPT: '0',
}

/** Exit code of a shell if the program does not exist. */
const NO_SUCH_PROGRAM = 127

/** Lets git change a file or directory. */
export const giveToGit = (path: string): void => chownSync(path, OWN_USERS.git, OWN_USERS.git)

/**
 * @throws failed-precondition `git-missing`; unavailable `git-failed`; permission-denied `link-local-address`,
 * `loopback-address`, `private-address`; the error of `work`
 */
export async function withGit<T>(sandbox: GitSandbox, work: (git: Git) => Promise<T>): Promise<T> {
  const { directory, maxFileBytes, signal, timeoutMs } = sandbox
  using proxy = new GitProxy(sandbox.host, sandbox.loopback)
  const { SSH_KEY = '', CA_PEM = '', ...env } = sandbox.env
  const confinement = {
    privileges: asUser('git'),
    mounts: [{ source: directory, target: '/tmp', writable: true }],
    files: { [TUNNEL]: TUNNEL_SCRIPT, '/run/key': SSH_KEY, '/run/ca': CA_PEM },
    env: { ...ENVIRONMENT, ...(await proxy.listen()), ...env },
    workingDirectory: '/tmp',
    maxMemoryBytes: GIT_MEMORY_BYTES,
    maxFileBytes,
  }
  giveToGit(directory)
  return await work(async (...args) => {
    const call = { ...confinement, command: [...GIT, ...args], network: NETWORK_COMMANDS.includes(args[0] ?? '') }
    try {
      return (await runConfinedToEnd(call, { signal, timeoutMs })).stdout
    } catch (error) {
      throw hasCode(error, 'program-failed') ? toGitError(args[0] ?? '', error, proxy.failure) : error
    }
  })
}

function toGitError(command: string, { facts }: EssaimError, cause: Error | undefined): Error {
  if (facts['exitCode'] === NO_SUCH_PROGRAM) return failedPrecondition('git-missing', 'git is not installed')
  if (cause === undefined)
    return unavailable('git-failed', `git ${command} failed: ${String(facts['reason'])}`, {
      facts: { isOutputTooLong: facts['isOutputTooLong'] === true },
    })
  return cause instanceof EssaimError
    ? cause
    : unavailable('git-failed', `git cannot connect: ${messageOf(cause)}`, { cause })
}
