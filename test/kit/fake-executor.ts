/** An executor without containers. Each step succeeds immediately, unless the test overrides it. */
import type { LogOptions } from '../../proto/gen/dispatcher.ts'
import type { Task } from '../../proto/gen/objects.ts'
import type { Executor, TaskController, TaskFacts, TaskLogEntry } from '../../src/worker/executor/contract.ts'
import type { Exit } from '../../src/worker/tasks/transitions.ts'

export interface FakeBehaviour {
  /** Throws to fail the step. */
  prepare?(task: Task): Promise<void> | void
  start?(task: Task): Promise<void> | void
}

interface Fake {
  readonly id: string
  prepared: boolean
  started: boolean
  exit: Exit | undefined
  readonly lines: TaskLogEntry[]
  readonly waiting: Set<() => void>
}

export class FakeExecutor implements Executor {
  /** The calls in order, such as `prepare t1`. */
  readonly calls: string[] = []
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
      prepare: async (signal) => {
        call('prepare')
        await interruptible(this.#behaviour.prepare?.(task()), signal)
        if (!this.#containers.has(id)) {
          this.#containers.set(id, {
            id,
            prepared: true,
            started: false,
            exit: undefined,
            lines: [],
            waiting: new Set(),
          })
        }
      },
      start: async (signal) => {
        call('start')
        const fake = container()
        if (fake.started) return
        await interruptible(this.#behaviour.start?.(task()), signal)
        fake.started = true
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
