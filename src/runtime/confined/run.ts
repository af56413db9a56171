/** Runs programs in a sandbox. */
import { spawn, type ChildProcess } from 'node:child_process'
import type { Duplex, Readable, Writable } from 'node:stream'
import { failedPrecondition, internalError } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import { killGroup } from '../../shared/base/process-group.ts'
import { guardSpawn, runProgram, type ProgramResult, type RunProgramOptions } from '../../shared/base/program.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import type { SandboxSpec } from './contract.ts'
import { isInstalled } from './host-files.ts'
import { prepareSandbox } from './launcher.ts'

/** Only the end of a program's error output is kept. */
const ERROR_TEXT_LENGTH = 1_000

export interface ConfinedRequest extends SandboxSpec {
  /** Gives the program a socket as descriptor 3: a new one, or the one with this descriptor. */
  readonly socket?: true | number
  /** Exit codes that mean success, in addition to 0. */
  readonly tolerated?: readonly number[]
  /** Kills the program. */
  readonly signal: AbortSignal
}

export interface ConfinedProgram {
  readonly stdin: Writable
  /** The caller must read or `resume` it. */
  readonly stdout: Readable
  /** It yields text. `ended` quotes its end. */
  readonly stderr: Readable
  readonly socket: Duplex | undefined
  /**
   * Resolves with the exit code when no process of the program is left.
   *
   * @throws internal `program-failed` with the fact `exitCode`; the signal's reason
   */
  readonly ended: Promise<number>
}

/** Starts a program whose input or output is a stream. @throws failed-precondition `program-missing` */
export function runConfined(request: ConfinedRequest): ConfinedProgram {
  checkInstalled(request)
  using launch = prepareSandbox(request)
  const third = request.socket === true ? 'pipe' : (request.socket ?? 'ignore')
  const child = guardSpawn(
    spawn(launch.program, launch.args, {
      env: launch.env,
      stdio: ['pipe', 'pipe', 'pipe', third, ...launch.descriptors],
      // See `killGroup`.
      detached: true,
    }),
  )
  const [stdin, stdout, stderr, socket] = child.stdio as unknown as [Writable, Readable, Readable, Duplex | null]
  // If the program stops reading, its exit has the real error.
  for (const stream of [stdin, socket]) stream?.on('error', () => undefined)
  const ended = awaitEnd(child, request)
  // The caller may await it only after other work.
  void whenSettled(ended)
  return { stdin, stdout, stderr, socket: socket ?? undefined, ended }
}

/**
 * Works as `runProgram`, in a sandbox.
 *
 * @throws failed-precondition `program-missing`; internal `program-failed`; the signal's reason
 */
export async function runConfinedToEnd(
  sandbox: SandboxSpec,
  options: Pick<RunProgramOptions, 'timeoutMs' | 'input' | 'signal' | 'anyExitCode'>,
): Promise<ProgramResult> {
  checkInstalled(sandbox)
  using launch = prepareSandbox(sandbox)
  const { program, args, env, descriptors } = launch
  // Without any input, the program would get the host's /dev/null.
  const input = Buffer.from(options.input ?? '')
  return await runProgram(program, args, { ...options, input, env, descriptors: ['ignore', ...descriptors] })
}

const PACKAGES: Readonly<Record<string, string>> = {
  bwrap: 'bubblewrap',
  btrfs: 'btrfs-progs',
  'ssh-keyscan': 'openssh-client',
  xz: 'xz-utils',
}

function checkInstalled({ command }: SandboxSpec): void {
  const program = ['bwrap', ...command.slice(0, 1)].find((each) => !isInstalled(each))
  if (program === undefined) return
  const message = `${program} is not installed on this node: install the package ${PACKAGES[program] ?? program}`
  throw failedPrecondition('program-missing', message, { facts: { program } })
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
  } finally {
    signal.removeEventListener('abort', kill)
  }
}
