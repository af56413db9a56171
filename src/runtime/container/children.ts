/** Reaps and kills the children that `spawnProcess` starts. Node does not know these processes. */
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { unlessErrno } from '../../shared/base/errors.ts'
import { listIfPresent, readKernelFile } from '../../shared/base/read-state.ts'
import { reap } from './libc.ts'

/** Children that end within this time are reaped together, because each pass checks every living child. */
const REAP_DELAY_MS = 100

const running = new Set<number>()
let timer: NodeJS.Timeout | undefined

export function reapWhenEnded(pid: number): void {
  running.add(pid)
  if (running.size === 1) process.on('SIGCHLD', scheduleReaping)
  // The child may have exited before the signal handler was installed.
  reapAll([pid])
}

function scheduleReaping(): void {
  timer ??= setTimeout(() => {
    timer = undefined
    reapAll(running)
  }, REAP_DELAY_MS).unref()
}

function reapAll(pids: Iterable<number>): void {
  for (const pid of pids) if (reap(pid)) running.delete(pid)
  if (running.size === 0) process.off('SIGCHLD', scheduleReaping)
}

/** Kills the descendants of a child. Does nothing after the child was reaped, because its pid may be in use again. */
export function killDescendants(child: number): void {
  if (running.has(child)) for (const pid of listDescendants(child)) killQuietly(pid)
}

export function listDescendants(pid: number): readonly number[] {
  return listIfPresent(`/proc/${pid}/task`)
    .flatMap((thread) => readKernelFile(`/proc/${pid}/task/${thread}/children`)?.match(/\d+/g) ?? [])
    .flatMap((child) => [...listDescendants(Number(child)), Number(child)])
}

/** Sends a signal to a process that may have exited. */
export function killQuietly(pid: number, signal: NodeJS.Signals = 'SIGKILL'): void {
  bestEffortSync('kill a process', () => unlessErrno(['ESRCH'], () => process.kill(pid, signal)))
}
