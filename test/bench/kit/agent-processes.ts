/** Runs simulated agents in several processes (`fleet.ts`). */
import { fork, type ChildProcess } from 'node:child_process'
import { join } from 'node:path'
import type { FleetMessage } from './fleet.ts'
import { cpuSecondsOf } from './managers.ts'

/** Real agents each have their own machine. With all agents in one process, that process would limit the result. */
const AGENTS_PER_PROCESS = 125

export class AgentProcesses {
  readonly #processes: readonly ChildProcess[]
  readonly #lastMessages = new Map<ChildProcess, FleetMessage>()
  readonly #waiting = new Set<() => void>()
  #failed: Error | undefined

  /** @param node the command that starts Node.js, for agents in another network namespace */
  constructor(token: string, count: number, managers: readonly string[], node: readonly string[] = [process.execPath]) {
    const sizes = Array.from({ length: Math.ceil(count / AGENTS_PER_PROCESS) }, (_, at) =>
      Math.min(AGENTS_PER_PROCESS, count - at * AGENTS_PER_PROCESS),
    )
    this.#processes = sizes.map((size) => this.#fork([token, String(size), ...managers], node))
  }

  #fork(parameters: readonly string[], [execPath, ...execArgv]: readonly string[]): ChildProcess {
    const child = fork(join(import.meta.dirname, 'fleet.ts'), parameters, { execPath, execArgv })
    const wake = (): void => this.#waiting.forEach((look) => look())
    child.on('message', (message: FleetMessage) => {
      this.#lastMessages.set(child, message)
      wake()
    })
    child.once('exit', () => {
      this.#failed = new Error('a process of agents ended')
      wake()
    })
    return child
  }

  /** Waits until all agents have a certificate. */
  joined(): Promise<void> {
    return this.#until(() => this.#lastMessages.size === this.#processes.length)
  }

  /** Opens the sessions. Resolves when each agent has its first assignments. */
  async connect(): Promise<void> {
    for (const child of this.#processes) child.send('connect')
    await this.#until(() =>
      this.#processes.every((child) => (this.#lastMessages.get(child)?.kind ?? 'joined') !== 'joined'),
    )
  }

  /** Waits until the agents have reported this number of tasks as RUNNING. */
  running(tasks: number): Promise<void> {
    return this.#until(() => this.#sum('tasks') >= tasks)
  }

  get lostSessions(): number {
    return this.#sum('lostSessions')
  }

  cpuSeconds(): number {
    return this.#processes.reduce((sum, { pid = 0 }) => sum + cpuSecondsOf(pid), 0)
  }

  kill(): void {
    for (const child of this.#processes) child.kill('SIGKILL')
  }

  #sum(of: 'tasks' | 'lostSessions'): number {
    return [...this.#lastMessages.values()].reduce(
      (sum, message) => sum + (message.kind === 'running' ? message[of] : 0),
      0,
    )
  }

  #until(holds: () => boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      const look = (): void => {
        if (this.#failed === undefined && !holds()) return
        this.#waiting.delete(look)
        if (this.#failed === undefined) resolve()
        else reject(this.#failed)
      }
      this.#waiting.add(look)
      look()
    })
  }
}
