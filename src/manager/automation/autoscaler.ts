/** Sets the number of replicas of autoscaled services from the nodes' usage reports. */
import { TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import type { TaskUsage, UsageReport } from '../../../proto/gen/usage.ts'
import { readDate } from '../../shared/base/dates.ts'
import { hasRoutes, httpListeners } from '../http-routes/http-services.ts'
import type { Cleanup } from '../loop/round-loop.ts'
import type { ReadView } from '../store/index.ts'
import type { ClusterUsage } from '../loop/usage.ts'
import { findFailedRun } from '../task-rules/task-life.ts'
import { parsePolicies } from '../../shared/automation/policy.ts'
import { isUpdating, PolicyLoop, type Decide, type PolicyLoopComponents } from './policy-loop.ts'
import { needOf, withNeed, type Load, type Peaks } from './scale-plan.ts'
import { findSleepGroups } from './sleep-groups.ts'

/**
 * A new leader has no reports at first, which looks like no load. So it starts to count the quiet period
 * (`ScalePolicy.quietMs`) only after this time.
 */
const FIRST_REPORTS_MS = 5_000
/** While a request waits for the other services of a stack. */
const WAKING_PERIOD_MS = 50

export class Autoscaler extends PolicyLoop {
  readonly #usage: ClusterUsage
  /** By service id. Only in memory: a new leader starts a new quiet period. */
  readonly #peaks = new Map<string, Peaks>()
  #informedAtMs = 0

  constructor(components: PolicyLoopComponents & { readonly usage: ClusterUsage }) {
    super(components, 'autoscaler')
    this.#usage = components.usage
  }

  protected override follow(): readonly Cleanup[] {
    this.#peaks.clear()
    this.#informedAtMs = this.clock.monotonicMs() + FIRST_REPORTS_MS
    const isAsleep = (id: string): boolean =>
      this.store.view((view) => view.get('service', id)?.scaling?.replicas === 0)
    const unsubscribe = this.#usage.onReport(({ traffic }) => {
      if (traffic.some(({ serviceId, waiting }) => waiting > 0 && isAsleep(serviceId))) this.wake()
    })
    return [...super.follow(), unsubscribe]
  }

  protected concerns({ spec, scaling }: Service): boolean {
    return scaling !== undefined || parsePolicies(spec).scale !== undefined
  }

  protected prepare(ids: ReadonlySet<string>): Decide {
    for (const id of this.#peaks.keys()) if (!ids.has(id)) this.#peaks.delete(id)
    const measurements = new Measurements(this.#usage.reports())
    // If a service publishes one of the proxy's ports itself, the requests to that port are not counted.
    const listeners = this.store.view(httpListeners)
    const seesRequests = Boolean(listeners?.httpPort && listeners.httpsPort)
    const isRequested = ({ id }: Service): boolean => {
      const { requests, concurrency } = measurements.loadOf(id, [])
      return requests + concurrency > 0
    }
    const groups = this.store.view((view) =>
      findSleepGroups(view, ids, { isRequested, nowMs: readDate(this.clock).latestMs }),
    )
    return (service, view) => {
      const group = groups.get(service.id)
      const isRouted = hasRoutes(service, view)
      // The first request must find the database running.
      if (group?.isStarting === true && isRouted && service.scaling?.replicas === 0) {
        this.wakeWithin(WAKING_PERIOD_MS)
        return service
      }
      const canWake = seesRequests && (group?.isRouted ?? isRouted)
      const next = this.#decide(service, view, measurements, { canWake, isNeeded: group?.isNeeded === true })
      // So must the last one.
      return group?.isServing === true && !isRouted && next.scaling?.replicas === 0 ? service : next
    }
  }

  #decide(
    service: Service,
    view: ReadView,
    measurements: Measurements,
    { canWake, isNeeded }: { readonly canWake: boolean; readonly isNeeded: boolean },
  ): Service {
    const policy = parsePolicies(service.spec).scale
    if (policy === undefined || service.scaling === undefined) return service
    if (service.stop !== undefined) {
      // The quiet period begins again with the start.
      this.#peaks.delete(service.id)
      return service
    }
    const { replicas, reason } = service.scaling
    const nowMs = this.clock.monotonicMs()
    const tasks = [...view.tasks({ serviceId: service.id, desiredState: TaskState.RUNNING })]
    let peaks: Peaks = (this.#peaks.get(service.id) ?? []).filter(
      (peak) => peak.replicas <= replicas && peak.replicas >= policy.min,
    )
    // Restart the quiet period if the number of replicas has changed. Also restart it during an update: the update
    // watches its new tasks for failures, so they must not be removed.
    if (peaks[0]?.replicas !== replicas || isUpdating(service) || nowMs < this.#informedAtMs)
      peaks = [{ replicas, reason, atMs: nowMs }]
    let need = needOf(policy, replicas, measurements.loadOf(service.id, tasks))
    if (need.replicas === 0 && isNeeded) need = { replicas: 1, reason: 'its stack is in use' }
    if (need.replicas === 0 && !canWake) need = { replicas: 1, reason: 'no HTTP route could start the service' }
    // Do not scale to zero while a task starts. If its pull took longer than the quiet period, it would never run.
    if (need.replicas === 0 && replicas > 0 && tasks.some(isStarting)) need = { ...need, replicas: 1 }
    peaks = withNeed(peaks, need, nowMs, policy.quietMs)
    const [decision = need] = peaks
    if (decision.replicas === replicas) {
      this.#peaks.set(service.id, peaks)
      return service
    }
    if (decision.replicas > replicas) this.#peaks.delete(service.id)
    const scaling = { replicas: decision.replicas, previousReplicas: replicas, reason: decision.reason }
    return { ...service, scaling: { ...scaling, decidedAtMs: readDate(this.clock).latestMs } }
  }
}

function isStarting(task: Task): boolean {
  const { status } = task
  if (findFailedRun(task) !== undefined) return false
  return status !== undefined && status.state >= TaskState.ASSIGNED && status.state < TaskState.RUNNING
}

/** The reports of all nodes, indexed for one round. */
class Measurements {
  readonly #traffic = new Map<string, Pick<Load, 'requests' | 'concurrency'>>()
  /** By `<node id>/<task id>`, so that a node can only report on its own tasks. */
  readonly #tasks = new Map<string, TaskUsage>()

  constructor(reports: ReadonlyMap<string, UsageReport>) {
    for (const [nodeId, { tasks, traffic }] of reports) {
      for (const usage of tasks) this.#tasks.set(`${nodeId}/${usage.taskId}`, usage)
      for (const { serviceId, requestsPerSecond, active, waiting } of traffic) {
        const { requests = 0, concurrency = 0 } = this.#traffic.get(serviceId) ?? {}
        this.#traffic.set(serviceId, {
          requests: requests + requestsPerSecond,
          concurrency: concurrency + active + waiting,
        })
      }
    }
  }

  loadOf(serviceId: string, tasks: readonly Task[]): Load {
    const load = { requests: 0, concurrency: 0, cpu: 0, memory: 0, unmeasured: 0, ...this.#traffic.get(serviceId) }
    for (const { id, nodeId, status, withdrawing } of tasks) {
      if (status?.state !== TaskState.RUNNING || withdrawing) continue
      const usage = this.#tasks.get(`${nodeId}/${id}`)
      if (usage === undefined) load.unmeasured += 1
      load.cpu += usage?.cpus ?? 0
      load.memory += usage?.memoryBytes ?? 0
    }
    return load
  }
}
