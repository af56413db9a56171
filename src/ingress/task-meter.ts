/** Counts how each task answers, so that a release can compare its new tasks with the old ones. Times are monotonic. */
import type { TaskAnswers } from '../../proto/gen/usage.ts'
import type { HttpAssignment } from './contract.ts'
import { CONNECT_TIMEOUT_MS } from './haproxy/files.ts'
import type { LoggedRequest, ServerCounters } from './haproxy/index.ts'
import { SLICE_MS, SlidingWindow } from './meters.ts'

/** Two minutes: the old tasks' answers are still known when the new ones have started. */
const WINDOW_SLICES = 12
const WINDOW_MS = WINDOW_SLICES * SLICE_MS
/** These limits are a factor of four apart, so that a small change of speed cannot turn fast answers into slow ones. */
const FAST_MS = 500
const SLOW_MS = 2_000
/** The counters are read every second, so this many readings span two seconds. */
const KEPT_READINGS = 3

type EndedRequest = Pick<LoggedRequest, 'server' | 'status' | 'latencyMs' | 'durationMs' | 'weight'>

/** See `TaskAnswers` and `RequestWaits`. */
type Tally = Record<'requests' | 'errors' | 'fast' | 'medium' | 'slow' | 'abandoned' | 'held', number>

const NO_REQUESTS: Readonly<Tally> = { requests: 0, errors: 0, fast: 0, medium: 0, slow: 0, abandoned: 0, held: 0 }

interface MeteredTask {
  readonly serviceId: string
  readonly taskId: string
  readonly address: string
  /** Set when the task gets no further requests. */
  leftAtMs: number | undefined
  waiting: number
  abandonedSinceAnswer: number
  /** The last readings of `ServerCounters.answered`, oldest first. */
  answered: readonly number[]
}

const toAddress = (server: string): string => server.slice(0, server.lastIndexOf(':'))

export class TaskMeter {
  /** By task id. */
  readonly #window = new SlidingWindow<Tally>(WINDOW_SLICES)
  /** By task id. A task that has left stays for the time of the window. */
  readonly #tasks = new Map<string, MeteredTask>()
  /** The proxy names a task by its address, which a later task may get too. */
  readonly #byAddress = new Map<string, MeteredTask>()
  /** By the id of a service whose tasks have changed. */
  readonly #reportedUntilMs = new Map<string, number>()

  /** Sets the tasks that get requests. */
  follow({ services, endpoints }: Pick<HttpAssignment, 'services' | 'endpoints'>, nowMs: number): void {
    const changed = new Set<string>()
    const gone = new Set(this.#tasks.values().filter(({ leftAtMs }) => leftAtMs === undefined))
    for (const [serviceId, tasks] of endpoints) {
      for (const { address, taskId = '' } of tasks) {
        const known = this.#tasks.get(taskId)
        if (known !== undefined && gone.delete(known)) continue
        const task = {
          serviceId,
          taskId,
          address,
          leftAtMs: undefined,
          waiting: 0,
          abandonedSinceAnswer: 0,
          answered: [0],
        }
        this.#tasks.set(taskId, task)
        this.#byAddress.set(address, task)
        changed.add(serviceId)
      }
    }
    for (const task of gone) {
      task.leftAtMs = nowMs
      changed.add(task.serviceId)
    }
    for (const { id, monitorNs = 0 } of services)
      if (changed.has(id)) this.#reportedUntilMs.set(id, nowMs + WINDOW_MS + monitorNs / 1e6)
  }

  /** Returns true while a release may need the answers of the service. Only then are its counters worth reading. */
  isReported(serviceId: string): boolean {
    return this.#reportedUntilMs.has(serviceId)
  }

  /** Counts a line of the proxy's log. */
  record({ server, status, latencyMs, durationMs, weight }: EndedRequest, nowMs: number): void {
    const isAnswered = latencyMs >= 0
    // A kernel accepts or refuses a connection at once. Silence comes from a dead node, and says nothing about the program.
    if (status === 503 && !isAnswered && durationMs >= CONNECT_TIMEOUT_MS) return
    const task = this.#byAddress.get(toAddress(server))
    if (task === undefined) return
    const slice = this.#window.current(nowMs)
    const tally = slice.get(task.taskId) ?? { ...NO_REQUESTS }
    slice.set(task.taskId, tally)

    const waitedMs = isAnswered ? latencyMs : durationMs
    // The errors of a task that is being stopped must not excuse those of its successor.
    if (task.leftAtMs !== undefined) {
      if (waitedMs > FAST_MS) tally.held += weight
      return
    }
    tally.requests += 1
    if (status >= 500) tally.errors += 1
    else if (isAnswered) tally[toSpeed(waitedMs)] += weight
    else if (waitedMs > FAST_MS) {
      tally.abandoned += weight
      task.abandonedSinceAnswer += weight
    }
  }

  /** Takes a reading of the proxy's counters. The log shows a request only at its end, which may never come. */
  recordCounters(counters: readonly ServerCounters[]): void {
    // A task is a server in each of its routes, and in each process of the proxy.
    const byTask = Map.groupBy(counters, ({ server }) => this.#byAddress.get(toAddress(server)))
    for (const task of this.#listReported()) {
      const servers = byTask.get(task) ?? []
      const answered = servers.reduce((sum, server) => sum + server.answered, 0)
      if (answered !== task.answered.at(-1)) task.abandonedSinceAnswer = 0
      task.answered = [...task.answered, answered].slice(-KEPT_READINGS)
      task.waiting = servers.reduce((sum, server) => sum + server.waiting, 0)
    }
  }

  /** Returns the counts of the tasks that have had requests, for the services that are reported. */
  answers(nowMs: number): readonly TaskAnswers[] {
    this.#expire(nowMs)
    const slices = this.#window.all(nowMs)
    return this.#listReported().flatMap((task) => {
      const tallies = slices.flatMap((slice) => slice.get(task.taskId) ?? [])
      return tallies.length > 0 || task.waiting > 0 ? toAnswers(task, tallies) : []
    })
  }

  #listReported(): readonly MeteredTask[] {
    if (this.#reportedUntilMs.size === 0) return []
    return [...this.#tasks.values()].filter(({ serviceId }) => this.isReported(serviceId))
  }

  #expire(nowMs: number): void {
    for (const [serviceId, untilMs] of this.#reportedUntilMs)
      if (nowMs > untilMs) this.#reportedUntilMs.delete(serviceId)
    for (const task of this.#tasks.values()) {
      if (task.leftAtMs === undefined || nowMs - task.leftAtMs <= WINDOW_MS) continue
      this.#tasks.delete(task.taskId)
      if (this.#byAddress.get(task.address) === task) this.#byAddress.delete(task.address)
    }
  }
}

function toSpeed(waitedMs: number): 'fast' | 'medium' | 'slow' {
  if (waitedMs <= FAST_MS) return 'fast'
  return waitedMs <= SLOW_MS ? 'medium' : 'slow'
}

function toAnswers(task: MeteredTask, tallies: readonly Tally[]): TaskAnswers {
  const sum = (key: keyof Tally): number => Math.round(tallies.reduce((total, tally) => total + tally[key], 0))
  const waits = {
    fast: sum('fast'),
    medium: sum('medium'),
    slow: sum('slow'),
    abandoned: sum('abandoned'),
    abandonedSinceAnswer: Math.round(task.abandonedSinceAnswer),
    held: sum('held'),
    waiting: task.waiting,
    // The counter falls when a replaced process of the proxy ends.
    justAnswered: (task.answered.at(-1) ?? 0) - Math.min(...task.answered),
  }
  return { serviceId: task.serviceId, taskId: task.taskId, requests: sum('requests'), errors: sum('errors'), waits }
}
