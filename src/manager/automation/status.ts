/** Gives a service the status of each policy that it has, and removes the others. Pure. */
import { isDeepStrictEqual } from 'node:util'
import {
  ImageUpdateStatus,
  ScheduleStatus,
  type ScalingStatus,
  type Service,
  type ServiceSpec,
} from '../../../proto/gen/objects.ts'
import { isInFuture } from '../../shared/base/dates.ts'
import { isJobMode } from '../facts/service-state.ts'
import { parsePolicies } from '../../shared/automation/policy.ts'
import type { ScalePolicy } from '../../shared/automation/scale-policy.ts'
import type { SchedulePolicy } from '../../shared/automation/schedule-policy.ts'

/** Returns the same object if nothing changes. */
export function withStatuses(service: Service, nowMs: number): Service {
  const { scale, schedule, image } = parsePolicies(service.spec)
  const isJob = isJobMode(service.spec) || schedule?.action === 'run'
  const next: Service = {
    ...service,
    scaling: scale && scalingStatus(service, scale, nowMs),
    schedule: schedule && scheduleStatus(service.schedule, schedule),
    imageUpdate: image && (service.imageUpdate ?? ImageUpdateStatus.fromPartial({})),
    // Tasks from before the service became a job have iteration 0, so they count as an earlier run.
    jobStatus: isJob ? (service.jobStatus ?? { iteration: 1, lastExecutionMs: nowMs }) : undefined,
    updateStatus: isJob ? undefined : service.updateStatus,
  }
  return isDeepStrictEqual(next, service) ? service : next
}

/**
 * Restores the stored number of replicas in an update's spec. Clients see the autoscaler's number in the spec and send
 * it back, which must not count as a change by the user. A sleeping service whose scaling labels are removed gets its
 * own number too, and at least 1: nothing would wake it again.
 */
export function withOwnReplicas(spec: ServiceSpec, current: Service): ServiceSpec {
  if (current.scaling?.replicas !== replicasOf(spec)) return spec
  if (parsePolicies(spec).scale !== undefined) return { ...spec, mode: current.spec?.mode }
  if (replicasOf(spec) > 0 || spec.mode?.mode?.$case !== 'replicated') return spec
  return { ...spec, mode: { mode: { $case: 'replicated', value: { replicas: replicasOf(current.spec) || 1 } } } }
}

/** Returns a warning if an update tries to scale an autoscaled service, or ends the sleep of one. */
export function ignoredReplicas(before: Service, { spec }: Service): readonly string[] {
  if (before.scaling?.replicas === 0 && !parsePolicies(spec).scale)
    return [`the service was asleep and is no longer autoscaled, so its number of replicas is now ${replicasOf(spec)}`]
  if (!before.scaling || !parsePolicies(spec).scale || replicasOf(spec) === replicasOf(before.spec)) return []
  return ['the number of replicas is ignored, because the service is autoscaled; set essaim.scale.min or .max']
}

function replicasOf(spec: ServiceSpec | undefined): number {
  const mode = spec?.mode?.mode
  return mode?.$case === 'replicated' ? mode.value.replicas : 0
}

function scalingStatus({ spec, scaling }: Service, { min, max }: ScalePolicy, nowMs: number): ScalingStatus {
  const previousReplicas = scaling?.replicas ?? replicasOf(spec)
  const replicas = Math.min(Math.max(previousReplicas, min), max)
  // A date in the future would keep a sleeping preview from expiring.
  if (replicas === scaling?.replicas)
    return isInFuture(scaling.decidedAtMs, nowMs) ? { ...scaling, decidedAtMs: nowMs } : scaling
  return { replicas, previousReplicas, reason: `autoscaling between ${min} and ${max} replicas`, decidedAtMs: nowMs }
}

function scheduleStatus(status: ScheduleStatus | undefined, policy: SchedulePolicy): ScheduleStatus {
  return {
    ...(status ?? ScheduleStatus.fromPartial({})),
    ...(status?.times !== policy.times.text && { times: policy.times.text, nextRunMs: 0 }),
    tasks: policy.tasks,
    replacesEarlierRuns: policy.overlap === 'replace',
  }
}
