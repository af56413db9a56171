/**
 * Detects the end of containers that conmon cannot report, because it was killed or stopped.
 *
 * Normally conmon writes an exit file, and the end is known immediately. This regular check of the processes ensures
 * that no end is missed.
 */
import { isAlive, signalProcess } from '../../runtime/container/index.ts'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import type { ProcessIdentity } from '../../runtime/container/index.ts'

/** Exit code of a container whose end was not observed, because of a power failure or because conmon was killed. */
export const EXIT_UNKNOWN = 255
/**
 * Number of checks after which a conmon that does not report an end is killed. Normally it needs milliseconds, unless
 * the machine is very busy.
 */
const MAX_CHECKS = 15

export class EndWatch {
  readonly #context: EngineContext
  readonly #onEnd: (container: Container, exitCode: number) => void
  /** Number of checks since a process exited without a report from its conmon. */
  readonly #checks = new WeakMap<ProcessIdentity, number>()

  constructor(context: EngineContext, onEnd: (container: Container, exitCode: number) => void) {
    this.#context = context
    this.#onEnd = onEnd
  }

  /** Checks all running containers. Call this every few seconds. */
  checkAll(): void {
    for (const container of this.#context.containerIndex.all())
      if (container.running) bestEffortSync('check whether a container has ended', () => this.#check(container))
  }

  #check(container: Container): void {
    const { process, monitor } = container.progress
    if (process !== undefined && isAlive(process)) {
      if (monitor !== undefined && !isAlive(monitor)) this.#endWithoutMonitor(container, process)
      return
    }
    // Check conmon before reading the exit file. If conmon has exited, the file is complete.
    const mayReport = monitor === undefined || isAlive(monitor)
    const exitCode = this.#context.exits.exitCode(container.id)
    if (exitCode === undefined && mayReport && this.#waitsFor(monitor, process)) return
    this.#onEnd(container, exitCode ?? EXIT_UNKNOWN)
  }

  /**
   * Kills a container without conmon. Nobody reads its output any more, so it would fail or block at its next line. As
   * with containerd, the restart policy then applies.
   */
  #endWithoutMonitor(container: Container, process: ProcessIdentity): void {
    this.#context.options.logger.warn({ container: container.id }, 'conmon was killed; stopping its container')
    signalProcess(process, 'SIGKILL')
  }

  /** Returns whether to keep waiting for conmon. After the last check, conmon is killed. */
  #waitsFor(monitor: ProcessIdentity | undefined, process: ProcessIdentity | undefined): boolean {
    const key = monitor ?? process
    const checks = key === undefined ? MAX_CHECKS : (this.#checks.get(key) ?? 0) + 1
    if (key !== undefined) this.#checks.set(key, checks)
    // If conmon was stopped by SIGSTOP, SIGCONT lets it continue and report the exit code.
    if (monitor) signalProcess(monitor, checks < MAX_CHECKS ? 'SIGCONT' : 'SIGKILL')
    return checks < MAX_CHECKS
  }
}
