/** Starts the runner's processes, each in a process group of its own, and stops them. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { ROOT } from './contract.ts'

/** Time for removing namespaces and cgroups after SIGTERM. Then the processes are killed. */
const STOP_GRACE_MS = 30_000

export interface ProcessOptions {
  readonly env: NodeJS.ProcessEnv
  /** After this time, or when the signal aborts, the process and its children are stopped. */
  readonly limitMs: number
  readonly signal: AbortSignal
  onLine(line: string): void
  onErrorLine(line: string): void
}

export type Ending = { readonly kind: 'succeeded' } | { readonly kind: 'failed'; readonly why: string }

/** Runs a program in the checkout. @throws if the program does not exist */
export async function runProcess([program = '', ...args]: readonly string[], options: ProcessOptions): Promise<Ending> {
  // With NODE_TEST_CONTEXT, `node --test` runs nothing. It is set when the runner itself is under test.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, ...options.env }
  const child = spawn(program, args, { cwd: ROOT, env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] })
  createInterface(child.stdout).on('line', options.onLine)
  createInterface(child.stderr).on('line', options.onErrorLine)

  const limit = AbortSignal.timeout(options.limitMs)
  const stopped = AbortSignal.any([limit, options.signal])
  let killTimer: NodeJS.Timeout | undefined
  const stop = (): void => {
    signalGroup(child.pid, 'SIGTERM')
    killTimer = setTimeout(() => signalGroup(child.pid, 'SIGKILL'), STOP_GRACE_MS)
  }
  stopped.addEventListener('abort', stop)
  await once(child, 'close')
  stopped.removeEventListener('abort', stop)
  clearTimeout(killTimer)

  if (limit.aborted) return { kind: 'failed', why: `it did not end within ${options.limitMs / 1_000} s` }
  if (child.signalCode !== null) return { kind: 'failed', why: `it was killed by ${child.signalCode}` }
  if (child.exitCode !== 0) return { kind: 'failed', why: `it exited with status ${String(child.exitCode)}` }
  return { kind: 'succeeded' }
}

function signalGroup(leader: number | undefined, signal: NodeJS.Signals): void {
  try {
    if (leader !== undefined) process.kill(-leader, signal)
  } catch {
    // Its last process has just ended.
  }
}
