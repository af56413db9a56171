/** An executor without containers. Each step succeeds immediately, unless the test overrides it. */
import type { LogOptions } from '../../proto/gen/dispatcher.ts'
import type { Task } from '../../proto/gen/objects.ts'
import type {
  Executor,
  TaskController,
  TaskFacts,
  TaskLogEntry,
  ContainerRun,
  ContainerRuns,
} from '../../src/worker/executor/contract.ts'
import type { Exit } from '../../src/worker/tasks/transitions.ts'
import type { Clock } from '../../src/shared/base/clock.ts'

export interface FakeBehaviour {
  /** Throws to fail the step. */
  prepare?(task: Task): Promise<void> | void
  start?(task: Task): Promise<void> | void
  /** Measures the runs. Without it, each has a length of 0. */
  readonly clock?: Clock
}

interface Fake {
  readonly id: string
  prepared: boolean
  started: boolean
  exit: Exit | undefined
  /** The number of starts. */
  runs: number
  startedMs: number
  /** Applies while there is an `exit`. */
  end: 'exited' | 'stopped' | 'restarting'
  health: ContainerRun['health']
  readonly lines: TaskLogEntry[]
  readonly waiting: Set<() => void>
}

export class FakeExecutor implements Executor {
  /** The calls in order, such as `prepare t1`. */
  readonly calls: string[] = []
  /** The ids of the tasks that listen on a port, and of those that have written files. */
  readonly listening = new Set<string>()
  readonly withFiles = new Set<string>()
  readonly #behaviour: FakeBehaviour
  readonly #containers = new Map<string, Fake>()

  constructor(behaviour: FakeBehaviour = {}) {
    this.#behaviour = behaviour
  }

  /** Ids of tasks that have a container now. */
  get containers(): readonly string[] {
    return [...this.#containers.keys()]
  }

  isRunning(taskId: string): boolean {
    const fake = this.#containers.get(taskId)
    return fake !== undefined && fake.started && fake.exit === undefined
  }

  /** Ends a running task. */
  exit(taskId: string, exit: Exit): void {
    const fake = this.#containers.get(taskId)
    if (fake === undefined || fake.exit !== undefined) return
    fake.exit = exit
    for (const wake of [...fake.waiting]) wake()
  }

  /** Sets the result of a supervised task's health check. */
  setHealth(taskId: string, health: 'healthy' | 'unhealthy'): void {
    const fake = this.#containers.get(taskId)!
    fake.health = health
    for (const wake of [...fake.waiting]) wake()
  }

  log(taskId: string, line: string, timestampNs: bigint, stream: 'stdout' | 'stderr' = 'stdout'): void {
    const fake = this.#containers.get(taskId)
    fake?.lines.push({ stream, timestampNs, data: Buffer.from(line), attributes: {} })
    for (const wake of [...(fake?.waiting ?? [])]) wake()
  }

  controller(task: () => Task): TaskController {
    const id = task().id
    const call = (name: string): void => void this.calls.push(`${name} ${id}`)
    const container = (): Fake => {
      const fake = this.#containers.get(id)
      if (fake === undefined) throw new Error(`No such container: ${id}`)
      return fake
    }
    return {
      runs: this.#runs(id, container),
      countSockets: async () => Number(this.listening.has(id)),
      prepare: async (signal) => {
        call('prepare')
        await interruptible(this.#behaviour.prepare?.(task()), signal)
        if (!this.#containers.has(id)) {
          this.#containers.set(id, {
            id,
            prepared: true,
            started: false,
            exit: undefined,
            runs: 0,
            startedMs: 0,
            end: 'exited',
            health: 'none',
            lines: [],
            waiting: new Set(),
          })
        }
      },
      start: async (signal) => {
        call('start')
        const fake = container()
        if (task().supervision ? this.isRunning(id) : fake.started) return
        await interruptible(this.#behaviour.start?.(task()), signal)
        fake.started = true
        fake.exit = undefined
        fake.end = 'exited'
        fake.runs += 1
        fake.startedMs = this.#behaviour.clock?.monotonicMs() ?? 0
        fake.health = hasCheck(task()) ? 'starting' : 'none'
        this.#interpret(id, task())
      },
      wait: async (signal) => {
        const fake = container()
        while (fake.exit === undefined) await changed(fake, signal)
        return fake.exit
      },
      shutdown: () => {
        call('shutdown')
        const fake = this.#containers.get(id)
        if (fake && (this.isRunning(id) || fake.end === 'restarting')) fake.end = 'stopped'
        if (fake?.started === true) this.exit(id, { exitCode: 143, error: '' })
        return Promise.resolve()
      },
      remove: () => {
        call('remove')
        this.exit(id, { exitCode: 137, error: '' })
        this.#containers.delete(id)
        return Promise.resolve()
      },
      facts: () => Promise.resolve(factsOf(this.#containers.get(id))),
      logs: (options, signal) => this.#logs(container(), options, signal),
    }
  }

  #runs(id: string, container: () => Fake): ContainerRuns {
    return {
      read: async () => {
        const fake = this.#containers.get(id)
        const { runs = 0, startedMs = 0, health = 'none' } = fake ?? {}
        const ranMs = (this.#behaviour.clock?.monotonicMs() ?? 0) - startedMs
        return { state: stateOf(fake), id: String(runs), ranMs, health, checkOutput: 'no reply', checkTimeMs: 0 }
      },
      onChange: (listener) => {
        const waiting = this.#containers.get(id)?.waiting.add(listener)
        return () => waiting?.delete(listener)
      },
      stopUnhealthy: async () => {
        const exit: Exit = {
          exitCode: 143,
          error: 'unhealthy',
          cause: { code: 'unhealthy', exitCode: 143, lackedMemory: false },
        }
        container().end = 'stopped'
        this.exit(id, exit)
        return exit
      },
      expectRestart: async () => {
        container().end = 'restarting'
      },
      hasKeptFiles: async () => this.withFiles.has(id),
    }
  }

  async *#logs(fake: Fake, options: LogOptions, signal: AbortSignal): AsyncIterable<TaskLogEntry> {
    const from = options.tail < 0 ? 0 : Math.max(0, fake.lines.length - options.tail)
    for (let at = from; ; at += 1) {
      const line = fake.lines[at]
      if (line !== undefined) {
        if (line.stream === 'stdout' ? options.stdout : options.stderr) yield line
      } else if (!options.follow || fake.exit !== undefined) return
      else {
        await changed(fake, signal)
        at -= 1
      }
    }
  }

  /** Interprets the few shell commands of the compliance suite, such as `sh -c "echo a; exit 3"`. */
  #interpret(id: string, task: Task): void {
    const script = task.spec?.runtime?.$case === 'container' ? (task.spec.runtime.value.args[2] ?? '') : ''
    for (const [, line] of script.matchAll(/echo (\w+)/g)) this.log(id, `${line}\n`, BigInt(Date.now()) * 1_000_000n)
    const code = /exit (\d+)/.exec(script)?.[1]
    if (code !== undefined) this.exit(id, { exitCode: Number(code), error: '' })
  }

  leftovers(): Promise<readonly string[]> {
    return Promise.resolve(this.containers)
  }

  removeLeftover(taskId: string): Promise<void> {
    this.calls.push(`leftover ${taskId}`)
    this.#containers.delete(taskId)
    return Promise.resolve()
  }
}

const hasCheck = ({ spec }: Task): boolean =>
  spec?.runtime?.$case === 'container' && spec.runtime.value.healthCheck !== undefined

function stateOf(fake: Fake | undefined): ContainerRun['state'] {
  if (fake === undefined) return 'absent'
  if (!fake.started) return 'created'
  return fake.exit === undefined ? 'running' : fake.end
}

function factsOf(fake: Fake | undefined): TaskFacts {
  if (fake === undefined) return { container: undefined, ports: [] }
  const running = fake.started && fake.exit === undefined
  return {
    container: { containerId: `c-${fake.id}`, pid: running ? 4711 : 0, exitCode: fake.exit?.exitCode ?? 0 },
    ports: [],
  }
}

function changed(fake: Fake, signal: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    const done = (settle: () => void): void => {
      fake.waiting.delete(wake)
      signal.removeEventListener('abort', onAbort)
      settle()
    }
    const wake = (): void => done(resolve)
    const onAbort = (): void => done(() => reject(signal.reason as Error))
    if (signal.aborted) {
      reject(signal.reason as Error)
      return
    }
    fake.waiting.add(wake)
    signal.addEventListener('abort', onAbort, { once: true })
  })
}

function interruptible(work: Promise<void> | void, signal: AbortSignal): Promise<void> {
  if (work === undefined) return Promise.resolve()
  return new Promise((resolve, reject) => {
    signal.addEventListener('abort', () => reject(signal.reason as Error), { once: true })
    work.then(resolve, reject)
  })
}
