/**
 * Runs a program of the host, such as tar, rsync, restic or btrfs, on files or data that are hostile.
 *
 * Promises: the program sees the host's programs and libraries, read-only, and the folders that the caller names. It
 * sees no other file, process or network. Device files in those folders cannot be opened. It ends when essaimd ends.
 *
 * Callers name only folders whose path no container can change, such as the root of a volume.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { existsSync, lstatSync, readFileSync, readlinkSync } from 'node:fs'
import type { Duplex, Readable, Writable } from 'node:stream'
import { failedPrecondition, internalError, systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import { killGroup } from '../../shared/base/process-group.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'

/** Lets a program read every file. CAP_DAC_READ_SEARCH is not used, because it opens files by handle, anywhere. */
export const READ_FILES = ['CAP_DAC_OVERRIDE']
/** Lets a program create every kind of file, with any owner, mode and file capability. */
export const WRITE_FILES = [...READ_FILES, 'CAP_CHOWN', 'CAP_FOWNER', 'CAP_FSETID', 'CAP_MKNOD', 'CAP_SETFCAP']

const SYSTEM_FOLDERS = ['/usr', '/bin', '/sbin', '/lib', '/lib64']
const APPARMOR_PROFILES = '/sys/kernel/security/apparmor/profiles'
/** Only the end of a program's error output is kept. */
const ERROR_TEXT_LENGTH = 1_000

export interface ConfinedRequest {
  /** The program and its arguments. */
  readonly command: readonly string[]
  readonly mounts: readonly { readonly source: string; readonly target: string; readonly writable?: boolean }[]
  /** With CAP_SYS_ADMIN, the program's input stays confined, but an attacker who takes over the program does not. */
  readonly capabilities: readonly string[]
  /** Unlike the arguments, other users of the host cannot read it. */
  readonly env?: Readonly<Record<string, string>>
  /** Gives the program a socket as descriptor 3. */
  readonly socket?: boolean
  /** Exit codes that mean success, in addition to 0. */
  readonly tolerated?: readonly number[]
  /** Kills the program. */
  readonly signal: AbortSignal
}

export interface ConfinedProgram {
  readonly stdin: Writable
  /** The caller must read or `resume` it. */
  readonly stdout: Readable
  readonly socket: Duplex | undefined
  /**
   * Resolves with the exit code when no process of the program is left.
   *
   * @throws internal `program-failed` with the fact `exitCode`; failed-precondition `program-missing`; the signal's
   * reason
   */
  readonly ended: Promise<number>
}

/** @throws internal `program-failed`; failed-precondition `program-missing` */
export function runConfined(request: ConfinedRequest): ConfinedProgram {
  const [program, ...args] = sandboxCommand(request)
  const child = spawn(program, [...args, ...request.command], {
    env: { PATH: '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin', LC_ALL: 'C', ...request.env },
    stdio: ['pipe', 'pipe', 'pipe', request.socket === true ? 'pipe' : 'ignore'],
    // See `killGroup`.
    detached: true,
  })
  const [stdin, stdout, , socket] = child.stdio as unknown as [Writable, Readable, Readable, Duplex | null]
  // If the program stops reading, its exit has the real error.
  for (const stream of [stdin, socket]) stream?.on('error', () => undefined)
  const ended = awaitEnd(child, request)
  // The caller may await it only after other work.
  ended.catch(() => undefined)
  return { stdin, stdout, socket: socket ?? undefined, ended }
}

type Command = readonly [program: string, ...args: string[]]

/**
 * Ubuntu's AppArmor profile for bwrap takes all capabilities from its children, so that users gain none in a user
 * namespace. It applies to root too, whose tar could then not give a file its owner.
 */
function bwrapWithoutProfile(): Command {
  const profiles = unlessErrno(['ENOENT', 'EACCES'], () => readFileSync(APPARMOR_PROFILES, 'utf8')) ?? ''
  return profiles.split('\n').includes('bwrap (enforce)')
    ? ['aa-exec', '--profile=unconfined', '--', 'bwrap']
    : ['bwrap']
}

/**
 * Returns the words before a confined program. A caller that starts it itself spawns it `detached`, and ends it with
 * `killGroup`.
 *
 * bubblewrap mounts everything with `nodev` and `nosuid`, and sets `no_new_privs`. There is no /dev and no /proc: through
 * both, a link in a volume could make the program change the mode of a file of the host.
 */
export function sandboxCommand({ mounts, capabilities }: Pick<ConfinedRequest, 'mounts' | 'capabilities'>): Command {
  const system = SYSTEM_FOLDERS.filter((path) => existsSync(path)).flatMap((path) =>
    lstatSync(path).isSymbolicLink() ? ['--symlink', readlinkSync(path), path] : ['--ro-bind', path, path],
  )
  return [
    ...bwrapWithoutProfile(),
    ...['--unshare-pid', '--unshare-net', '--unshare-ipc', '--unshare-uts', '--die-with-parent', '--new-session'],
    ...['--cap-drop', 'ALL', ...capabilities.flatMap((name) => ['--cap-add', name])],
    ...system,
    ...mounts.flatMap(({ source, target, writable }) => [writable === true ? '--bind' : '--ro-bind', source, target]),
    // The root is in memory. A program that needs temporary files gets a folder for them from its caller.
    ...['--remount-ro', '/', '--chdir', '/', '--'],
  ]
}

async function awaitEnd(child: ChildProcess, { command, tolerated = [], signal }: ConfinedRequest): Promise<number> {
  let errorText = ''
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    errorText = (errorText + text).slice(-ERROR_TEXT_LENGTH)
  })
  const kill = (): void => {
    killGroup(child)
    // `close` waits for unread output. Standard error stays open: its end shows that all processes are gone.
    for (const stream of [child.stdout, child.stdio[3]]) stream?.destroy()
  }
  if (signal.aborted) kill()
  signal.addEventListener('abort', kill)
  try {
    const code = await new Promise<number | null>((resolve, reject) => child.on('close', resolve).on('error', reject))
    signal.throwIfAborted()
    if (code === 0 || (code !== null && tolerated.includes(code))) return code
    // The text may contain names of hostile files, and users' terminals would obey their escape sequences.
    const reason = toSafeText(errorText.trim()) || `exit code ${String(code)}`
    throw internalError('program-failed', `${command[0] ?? ''} failed: ${reason}`, { facts: { exitCode: code ?? -1 } })
  } catch (error) {
    if (systemErrorCode(error) !== 'ENOENT') throw error
    throw failedPrecondition('program-missing', 'bwrap is not installed on this node: install the package bubblewrap')
  } finally {
    signal.removeEventListener('abort', kill)
  }
}
