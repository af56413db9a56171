/**
 * Runs a program of the host to its end, with a timeout and bounded output. Daemons and programs whose output is a
 * stream use `spawn` instead.
 */
import { spawn, spawnSync, type ChildProcess } from 'node:child_process'
import { addAbortListener, once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import { failedPrecondition, internalError, messageOf, systemErrorCode, type EssaimError } from './errors.ts'
import { killGroup } from './process-group.ts'
import { toPlainText } from './safe-text.ts'

/** Enough for all firewall rules of a machine with many containers. A program that prints more is killed. */
const MAX_OUTPUT_BYTES = 16 << 20
/** So much of the end of the error output is kept. */
const ERROR_TEXT_LENGTH = 4_000
/**
 * Time to wait for a killed program. A program that hangs in the kernel, such as on a lost NFS server, is left behind.
 */
const KILLED_WAIT_MS = 5_000

interface CommonOptions {
  /** The program is killed after this time. */
  readonly timeoutMs: number
  /** Its standard input. Default: nothing. */
  readonly input?: string | Uint8Array | undefined
  /** Its whole environment. Default: this process's environment. */
  readonly env?: NodeJS.ProcessEnv | undefined
  /** Returns an exit code other than 0, instead of throwing. */
  readonly anyExitCode?: boolean
}

export interface RunProgramOptions extends CommonOptions {
  readonly signal?: AbortSignal | undefined
  /** Without pipes, the call does not wait for processes that the program leaves in the background. */
  readonly discardOutput?: boolean
  /** The program's descriptors from 3 on. */
  readonly descriptors?: readonly (number | 'ignore')[]
}

export interface SyncProgramOptions extends CommonOptions {
  /** The stream that the program shares with this process, to reach the user's terminal. */
  readonly inherit?: 'stdin' | 'stderr'
}

export interface ProgramResult {
  readonly exitCode: number
  readonly stdout: string
  /** Only its end, if it is long. */
  readonly stderr: string
}

/**
 * Returns the result of `spawn` or `fork`. Wrap every such call in this: Node.js reports a failure in a later event,
 * which crashes this process if the caller has thrown before it could listen.
 *
 * @throws internal `program-failed` if no descriptors were left. The child then has no streams
 */
export function guardSpawn<Child extends ChildProcess>(child: Child): Child {
  child.on('error', () => undefined)
  if (!Array.isArray(child.stdio)) throw toSpawnFailure('too many open files', 'EMFILE')
  return child
}

/**
 * Runs a program. The timeout and the signal also kill the processes that it has started. No error names the
 * arguments, which may hold secrets.
 *
 * @throws failed-precondition `program-missing`; internal `program-failed` with the facts `exitCode` (-1 without one)
 * and `reason`; the signal's reason
 */
export async function runProgram(
  program: string,
  args: readonly string[],
  options: RunProgramOptions,
): Promise<ProgramResult> {
  const { timeoutMs, signal, env, input, discardOutput = false, descriptors = [] } = options
  signal?.throwIfAborted()
  const output = discardOutput ? 'ignore' : 'pipe'
  // On Windows, where only the client runs, this would open a window.
  const detached = process.platform !== 'win32'
  const child = guardSpawn(
    spawn(program, args, {
      env,
      detached,
      stdio: [input ? 'pipe' : 'ignore', output, output, ...descriptors],
    }),
  )
  const tooLong = new AbortController()
  const chunks: Buffer[] = []
  let bytes = 0
  let stderr = ''
  // A program may exit without reading its input. Its exit code tells whether that is a failure.
  child.stdin?.on('error', () => undefined).end(input)
  child.stdout?.on('data', (chunk: Buffer) => {
    if ((bytes += chunk.length) > MAX_OUTPUT_BYTES) tooLong.abort()
    else chunks.push(chunk)
  })
  child.stderr?.setEncoding('utf8').on('data', (text: string) => (stderr = (stderr + text).slice(-ERROR_TEXT_LENGTH)))
  const limit = new AbortController()
  const timer = setTimeout(() => limit.abort(), timeoutMs)
  const killed = AbortSignal.any([limit.signal, tooLong.signal, ...(signal ? [signal] : [])])
  const givenUp = Promise.withResolvers<undefined>()
  const listener = addAbortListener(killed, () => {
    killGroup(child)
    givenUp.resolve(delay(KILLED_WAIT_MS, undefined, { ref: false }))
  })
  try {
    await Promise.race([once(child, 'close'), givenUp.promise])
  } catch (cause) {
    throw toStartError(program, cause)
  } finally {
    clearTimeout(timer)
    listener[Symbol.dispose]()
    for (const stream of child.stdio) stream?.destroy()
  }
  signal?.throwIfAborted()
  if (killed.aborted) throw toFailure(program, tooLong.signal.aborted ? TOO_LONG : describeLimit(timeoutMs))
  const stdout = Buffer.concat(chunks).toString()
  return toResult(program, { status: child.exitCode, signal: child.signalCode, stdout, stderr }, options)
}

/**
 * Works as `runProgram`, and blocks the thread. It is for the start of a process, the `essaim` command and the thread
 * of the kernel calls. The timeout kills only the program itself.
 * @throws internal `program-failed`; failed-precondition `program-missing`
 */
export function runProgramSync(program: string, args: readonly string[], options: SyncProgramOptions): ProgramResult {
  const { timeoutMs, env, input, inherit } = options
  const { error, status, signal, output } = spawnSync(program, args, {
    env,
    input,
    encoding: 'utf8',
    timeout: timeoutMs,
    killSignal: 'SIGKILL',
    maxBuffer: MAX_OUTPUT_BYTES,
    stdio: [inherit === 'stdin' ? 'inherit' : 'pipe', 'pipe', inherit === 'stderr' ? 'inherit' : 'pipe'],
  })
  if (systemErrorCode(error) === 'ETIMEDOUT') throw toFailure(program, describeLimit(timeoutMs))
  if (systemErrorCode(error) === 'ENOBUFS') throw toFailure(program, TOO_LONG)
  if (status === null && signal === null) throw toStartError(program, error)
  const stdout = output[1] ?? ''
  const stderr = (output[2] ?? '').slice(-ERROR_TEXT_LENGTH)
  return toResult(program, { status, signal, stdout, stderr }, options)
}

const TOO_LONG = `its output is longer than ${MAX_OUTPUT_BYTES >> 20} MiB`
const describeLimit = (timeoutMs: number): string => `it did not end within ${timeoutMs / 1_000} s`

interface Ending extends Omit<ProgramResult, 'exitCode'> {
  readonly status: number | null
  readonly signal: NodeJS.Signals | null
}

function toResult(program: string, ending: Ending, { anyExitCode = false }: CommonOptions): ProgramResult {
  const { status, signal, stdout, stderr } = ending
  if (status === null) throw toFailure(program, `it was killed by ${String(signal)}`)
  if (status === 0 || anyExitCode) return { exitCode: status, stdout, stderr }
  throw toFailure(program, toPlainText(stderr.trim()) || `exit code ${status}`, status)
}

function toFailure(program: string, reason: string, exitCode = -1): EssaimError {
  return internalError('program-failed', `${program} failed: ${reason}`, {
    facts: { exitCode, reason, ...(reason === TOO_LONG && { isOutputTooLong: true }) },
  })
}

function toStartError(program: string, cause: unknown): EssaimError {
  const errno = systemErrorCode(cause) ?? ''
  return errno === 'ENOENT'
    ? failedPrecondition('program-missing', `${program} is not installed`)
    : toSpawnFailure(`${program}: ${errno || messageOf(cause)}`, errno)
}

function toSpawnFailure(detail: string, errno: string): EssaimError {
  const reason = `cannot start a process: ${detail}`
  return internalError('program-failed', reason, { facts: { exitCode: -1, reason, errno } })
}
