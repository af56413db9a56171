/**
 * Starts scheduled jobs. One transaction starts a run and stores the time of the next one. So no run is lost or
 * repeated when the leader changes, and all times that were missed during an outage lead to one run.
 */
import { MAX_CONCURRENT_RUNS } from '../../shared/base/cluster-defaults.ts'
import { TaskState, type ScheduleStatus, type Service, type Task } from '../../../proto/gen/objects.ts'
import { effectiveMode, isAutomationPaused, nextSpecVersion, isForcedUpdate } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import { parsePolicies } from '../../shared/automation/policy.ts'
import { isUpdating, PolicyLoop, type Decide, type PolicyLoopComponents } from './policy-loop.ts'
import { SCHEDULE, type SchedulePolicy, type Times } from '../../shared/automation/schedule-policy.ts'

type Scheduled = Service & { readonly schedule: ScheduleStatus }

/**
 * If the clock moves backwards by more than this, it was wrong before, and the next run is planned again. As in Vixie
 * cron.
 */
const CORRECTION_MS = 3 * 3_600_000

export class ScheduleLoop extends PolicyLoop {
  constructor(components: PolicyLoopComponents) {
    super(components, 'schedules')
  }

  protected concerns({ spec, schedule }: Service): boolean {
    return schedule !== undefined || parsePolicies(spec).schedule !== undefined
  }

  protected prepare(ids: ReadonlySet<string>): Decide {
    const nowMs = this.clock.wallMs()
    // Runs are due at whole seconds.
    if (ids.size > 0) this.wakeWithin(1_000 - (nowMs % 1_000))
    return (service, view) => {
      const policy = parsePolicies(service.spec).schedule
      return policy && isScheduled(service) ? decideSchedule(service, policy, view, nowMs) : service
    }
  }
}

/**
 * Starts a run if a user's update of a scheduled job has `--force`. Jobs with swarm-cronjob's labels are left out: if
 * that program is still deployed, its forced updates would double every run.
 */
export function withForcedRun(before: Service, service: Service, view: ReadView, nowMs: number): Service {
  const policy = parsePolicies(service.spec).schedule
  const isForced = isForcedUpdate(before.spec, service.spec)
  const isOwn = service.spec?.annotations?.labels[SCHEDULE] !== undefined
  return policy && isForced && isOwn && isScheduled(service) ? maybeRun(service, policy, view, nowMs) : service
}

function decideSchedule(service: Scheduled, policy: SchedulePolicy, view: ReadView, nowMs: number): Service {
  const { schedule } = service
  const planned = (): Scheduled => withSchedule(service, { nextRunMs: policy.times.after(nowMs), plannedAtMs: nowMs })
  if (schedule.nextRunMs === 0 || wasSetBack(schedule, policy.times, nowMs)) return planned()
  if (nowMs >= schedule.nextRunMs && !isAutomationPaused(view)) return maybeRun(planned(), policy, view, nowMs)
  if (!schedule.running || unfinishedRuns(service, view).has(service.jobStatus?.iteration ?? 0)) return service
  return withSchedule(service, { running: false })
}

/**
 * Returns true if the clock went back so far that waiting for the planned time would leave runs out. After a smaller
 * step the plan stays, so that the last run is not repeated.
 */
function wasSetBack({ plannedAtMs, nextRunMs }: ScheduleStatus, times: Times, nowMs: number): boolean {
  return nowMs < plannedAtMs && plannedAtMs - nowMs > Math.min(CORRECTION_MS, times.after(nextRunMs) - nextRunMs)
}

function maybeRun(service: Scheduled, { overlap }: SchedulePolicy, view: ReadView, nowMs: number): Service {
  if (service.stop !== undefined) return service
  const { jobStatus, spec } = service
  const limit = { skip: 1, allow: MAX_CONCURRENT_RUNS, replace: Infinity }[overlap]
  if (service.suspended === true || isUpdating(service) || unfinishedRuns(service, view).size >= limit)
    return withSchedule(service, { lastSkipMs: nowMs })
  const started = withSchedule(service, { lastRunMs: nowMs, running: jobStatus !== undefined })
  if (jobStatus) return { ...started, jobStatus: { iteration: jobStatus.iteration + 1, lastExecutionMs: nowMs } }
  // The same as `service update --force`. If the restart fails, a rollback must not return to an older deployment.
  return {
    ...started,
    spec: spec?.task && { ...spec, task: { ...spec.task, forceUpdate: spec.task.forceUpdate + 1 } },
    specVersion: nextSpecVersion(service, view.index),
    previousSpec: spec,
    previousSpecVersion: service.specVersion,
    updateStatus: undefined,
  }
}

/** Returns the iterations that have a task to finish, or a task that the orchestrator has yet to create. */
function unfinishedRuns(service: Scheduled, view: ReadView): ReadonlySet<number> {
  const tasks = [...view.tasks({ serviceId: service.id })]
  const runs = new Set(tasks.filter(isUnfinished).map((task) => task.jobIteration ?? 0))
  if (!service.schedule.running || service.jobStatus === undefined) return runs
  const { iteration } = service.jobStatus
  const mode = effectiveMode(service)
  const slots = new Set(tasks.filter((task) => task.jobIteration === iteration).map(({ slot }) => slot))
  return slots.size < (mode?.$case === 'replicatedJob' ? mode.value.totalCompletions : 1) ? runs.add(iteration) : runs
}

/** A failed task keeps its desired state until the orchestrator has decided whether to retry it. */
function isUnfinished({ desiredState, status }: Task): boolean {
  return desiredState <= TaskState.COMPLETE && status?.state !== TaskState.COMPLETE
}

function isScheduled(service: Service): service is Scheduled {
  return service.schedule !== undefined
}

function withSchedule(service: Scheduled, changes: Partial<ScheduleStatus>): Scheduled {
  return { ...service, schedule: { ...service.schedule, ...changes } }
}
