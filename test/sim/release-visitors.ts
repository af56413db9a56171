/**
 * Visitors of `shop_web` in a `ReleaseScene`. A model of HAProxy feeds the real meter, whose reports reach the real
 * verification code. If the stack has a service `shop_app`, the program runs there, and `shop_web` only passes the
 * requests on.
 */
import { UsageReport } from '../../proto/gen/usage.ts'
import { SAMPLES_PER_SECOND } from '../../src/ingress/haproxy/profile.ts'
import { TaskMeter } from '../../src/ingress/task-meter.ts'
import { HttpChannel } from '../../src/manager/dispatcher/assignments/http-channel.ts'
import { UsageTable } from '../../src/manager/dispatcher/usage.ts'
import type { ReleaseScene, TaskStart } from './release-scene.ts'

export interface Visitors {
  /** Requests for pages that arrive whether earlier ones got a response or not. */
  readonly pagesPerSecond: number
  /** Clients that ask for the next page when they have the previous one, as a load test does. */
  readonly loops: number
  /** Clients that always have a long poll open. */
  readonly pollers: number
  /** A client leaves when a response is this much later than it expects. */
  readonly timeoutMs: number
  readonly pollMs: number
}

export interface ModelRequest {
  readonly image: string
  /** For how long its task has had requests when the response is due. */
  readonly taskAgeMs: number
  /** Evenly spread from 0 to 1. */
  readonly page: number
}

/** Returns the time in milliseconds that the program works on a request; Infinity if it hangs. */
export type Program = (request: ModelRequest) => number | 'error'

interface Server extends TaskStart {
  readonly addedAtMs: number
  responses: number
  /** For each waiting request, the function that ends it with a status. */
  readonly open: Set<(status: number) => void>
}

const OK = 200
const CLIENT_LEFT = 400
const BAD_GATEWAY = 502
const STEP_MS = 100
/** Its multiples modulo 1 are evenly spread. */
const GOLDEN_RATIO = 0.618_034

export class VisitedSite {
  readonly #scene: ReleaseScene
  readonly #visitors: Visitors
  readonly #program: Program
  readonly #meter = new TaskMeter()
  readonly #servers = new Map<string, Server>()
  readonly #backendsSinceMs = new Map<string, number>()
  #routed: readonly Server[] = []
  #requests = 0

  constructor(scene: ReleaseScene, visitors: Visitors, program: Program) {
    this.#scene = scene
    this.#visitors = visitors
    this.#program = program
  }

  start(): void {
    const { clock } = this.#scene.cluster
    const { pagesPerSecond, loops, pollers, pollMs } = this.#visitors
    clock.every(STEP_MS, () => this.#followTasks())
    clock.every(1_000, () => this.#report())
    if (pagesPerSecond > 0) clock.every(1_000 / pagesPerSecond, () => this.#request(0, () => undefined))
    const repeat = (holdMs: number): void => this.#request(holdMs, () => clock.after(STEP_MS, () => repeat(holdMs)))
    for (let count = 0; count < loops; count += 1) repeat(0)
    for (let count = 0; count < pollers; count += 1) clock.after(count * 370, () => repeat(pollMs))
  }

  get #nowMs(): number {
    return this.#scene.cluster.clock.monotonicMs()
  }

  #followTasks(): void {
    const { id = '' } = this.#scene.service('shop_web') ?? {}
    const activeTasks = this.#scene.tasks('shop_web').filter(({ withdrawing }) => !withdrawing)
    const running = this.#scene.running('shop_web')
    for (const start of running.filter(({ taskId }) => !this.#servers.has(taskId)))
      this.#servers.set(start.taskId, { ...start, addedAtMs: this.#nowMs, responses: 0, open: new Set() })
    const runs = ({ taskId }: Server): boolean => running.some((start) => start.taskId === taskId)
    this.#routed = activeTasks.flatMap((task) => this.#servers.get(task.id) ?? []).filter(runs)
    const endpoints = this.#routed.map(({ taskId }) => ({ name: taskId, taskId, address: taskId }))
    const items = new HttpChannel().refresh(this.#scene.view)
    const services = items.flatMap(([, { item }]) => (item?.$case === 'httpService' ? item.value : []))
    this.#meter.follow({ services, endpoints: new Map([[id, endpoints]]) }, this.#nowMs)
    if (this.#meter.needsCounters) this.#readCounters()
    for (const server of this.#servers.values()) if (!runs(server)) for (const end of server.open) end(BAD_GATEWAY)
  }

  #request(holdMs: number, onEnd: () => void): void {
    const { clock } = this.#scene.cluster
    const number = (this.#requests += 1)
    const server = this.#routed[number % this.#routed.length]
    if (server === undefined) {
      onEnd()
      return
    }
    const startMs = this.#nowMs
    const weight = Math.max(1, this.#visitors.pagesPerSecond / SAMPLES_PER_SECOND)
    const isLogged = (number * Math.SQRT2) % 1 < 1 / weight
    const end = (status: number): void => {
      if (!server.open.delete(end)) return
      if (status === OK) server.responses += 1
      const durationMs = this.#nowMs - startMs
      const latencyMs = status === OK ? durationMs : -1
      if (isLogged)
        this.#meter.record({ server: `${server.taskId}:80`, status, latencyMs, durationMs, weight }, this.#nowMs)
      onEnd()
    }
    server.open.add(end)
    const { timeoutMs } = this.#visitors
    const backend = this.#scene.service('shop_app') ? this.#chooseBackend(number) : server
    const workMs =
      backend &&
      this.#program({
        image: backend.image,
        taskAgeMs: startMs + holdMs - backend.addedAtMs,
        page: (number * GOLDEN_RATIO) % 1,
      })
    if (typeof workMs !== 'number') end(BAD_GATEWAY)
    else clock.after(holdMs + Math.min(workMs, timeoutMs), () => end(workMs <= timeoutMs ? OK : CLIENT_LEFT))
  }

  #chooseBackend(number: number): Pick<Server, 'image' | 'addedAtMs'> | undefined {
    const running = this.#scene.running('shop_app')
    const start = running[number % running.length]
    if (start === undefined) return undefined
    const addedAtMs = this.#backendsSinceMs.get(start.taskId) ?? this.#nowMs
    this.#backendsSinceMs.set(start.taskId, addedAtMs)
    return { image: start.image, addedAtMs }
  }

  #readCounters(): void {
    const servers = [...this.#servers.values()]
    this.#meter.recordCounters(
      servers.map(({ taskId, responses, open }) => ({
        server: `${taskId}:80`,
        responses,
        open: open.size,
        waiting: open.size,
      })),
      this.#nowMs,
    )
  }

  #report(): void {
    this.#readCounters()
    const usage = this.#scene.cluster.leader()?.manager?.dispatcher.usage
    if (usage instanceof UsageTable)
      usage.put('w1', UsageReport.create({ responses: this.#meter.responses(this.#nowMs) }))
  }
}
