/**
 * Runs git on a repository that nobody trusts.
 *
 * A repository is untrusted input to a large program. So git runs as a user without rights and without configuration
 * files, and all its processes end with it. It connects only through git-proxy.ts.
 */
import { chownSync } from 'node:fs'
import { EssaimError, failedPrecondition, hasCode, messageOf, unavailable } from '../../shared/base/errors.ts'
import { runProgram } from '../../shared/base/program.ts'
import { DOWNLOAD_HEADER, type LoopbackAccess } from '../../runtime/registry/index.ts'
import { GitProxy, TUNNEL_SCRIPT } from './git-proxy.ts'

export interface GitSandbox {
  /** An empty folder. git sees it as /tmp, and starts there. */
  readonly folder: string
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

/** Runs git, and returns its output. When this returns or throws, git and its child processes have ended. */
export type Git = (...args: readonly string[]) => Promise<string>

/** The program through which git and ssh connect to a host and a port. */
export const TUNNEL = '/run/tunnel'

/** Memory limit for each process of git. A few nested trees can describe billions of files. */
const GIT_MEMORY_KIB = 2 << 20

/** The user and group `nobody`, who own no files. */
export const NOBODY = 65_534

/**
 * Shell script that runs git. It mounts the folder on /tmp, because `nobody` cannot reach it below the data root. The
 * arguments never become part of its text.
 */
const GIT_AS_NOBODY = [
  'umask 022 && mount -n --bind "$0" /tmp && mount -n -t tmpfs -o mode=755 none /run && cd /tmp',
  `printf %s "$TUNNEL_SCRIPT" >${TUNNEL} && chmod 755 ${TUNNEL}`,
  'printf %s "$SSH_KEY" >/run/key && printf %s "$CA_PEM" >/run/ca && unset TUNNEL_SCRIPT SSH_KEY CA_PEM',
  // If the machine's memory runs out, the kernel kills git first.
  'echo 1000 >/proc/self/oom_score_adj',
  `ulimit -d ${GIT_MEMORY_KIB} && ulimit -f "$FILE_BLOCKS" && ulimit -c 0`,
  `exec setpriv --reuid=${NOBODY} --regid=${NOBODY} --clear-groups --bounding-set=-all --inh-caps=-all ` +
    `--no-new-privs --pdeathsig=KILL -- git -c "http.extraHeader=${DOWNLOAD_HEADER}: 1" "$@"`,
].join(' && ')

/** With its own /proc, one git cannot read the credentials of another. */
const NAMESPACES = ['--mount', '--pid', '--fork', '--kill-child', '--mount-proc']

/** No configuration, hooks or prompts. */
const ENVIRONMENT = {
  PATH: process.env['PATH'] ?? '/usr/bin:/bin',
  HOME: '/nonexistent',
  LC_ALL: 'C',
  GIT_CONFIG_GLOBAL: '/dev/null',
  GIT_CONFIG_NOSYSTEM: '1',
  GIT_PROXY_COMMAND: TUNNEL,
  GIT_TEMPLATE_DIR: '',
  GIT_TERMINAL_PROMPT: '0',
  TUNNEL_SCRIPT,
}

/** Exit code of a shell and of setpriv if the program does not exist. */
const NO_SUCH_PROGRAM = 127
/** The unit of `ulimit -f` in POSIX. */
const BLOCK_BYTES = 512

/**
 * @throws failed-precondition `git-missing`; unavailable `git-failed`; permission-denied `link-local-address`,
 * `loopback-address`, `private-address`; what `work` throws
 */
export async function withGit<T>(sandbox: GitSandbox, work: (git: Git) => Promise<T>): Promise<T> {
  const { folder, maxFileBytes, signal, timeoutMs } = sandbox
  using proxy = new GitProxy(sandbox.host, sandbox.loopback)
  const FILE_BLOCKS = maxFileBytes === undefined ? 'unlimited' : String(Math.floor(maxFileBytes / BLOCK_BYTES))
  const env = { ...ENVIRONMENT, ...(await proxy.listen()), ...sandbox.env, FILE_BLOCKS }
  chownSync(folder, NOBODY, NOBODY)
  return await work(async (...args) => {
    const command = [...NAMESPACES, '--', 'sh', '-c', GIT_AS_NOBODY, folder, ...args]
    try {
      return (await runProgram('unshare', command, { env, signal, timeoutMs })).stdout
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
