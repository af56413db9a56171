/** Derives facts from a stored service, in the same way for all loops and the control API. Pure. */
import {
  ReleaseOrigin,
  type Service,
  type ServiceMode,
  type ServiceSpec,
  TaskState,
  type Task,
} from '../../../proto/gen/objects.ts'
import { isOpen } from '../../shared/api-types/maintenance.ts'
import { ownerOf, STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { hasRunEnded } from '../../shared/service-spec/runs.ts'
import { isPreview } from './previews.ts'
import type { ReadView } from '../store/contract.ts'
import { containerOf, isJobMode } from '../../shared/service-spec/lookups.ts'

/**
 * Returns the mode in which the service runs. It is the mode of the spec, with three exceptions: the autoscaler sets
 * the number of replicas, a suspended service has none, and swarm-cronjob's labels turn a replicated or global service
 * into a job.
 */
export function effectiveMode({ spec, scaling, schedule, jobStatus, suspended }: Service): ServiceMode['mode'] {
  const mode = spec?.mode?.mode
  const isCronJob = schedule !== undefined && jobStatus !== undefined
  if (mode?.$case === 'global' && isCronJob) return { $case: 'globalJob', value: {} }
  if (mode?.$case !== 'replicated') return mode
  if (isCronJob)
    return { $case: 'replicatedJob', value: { maxConcurrent: schedule.tasks, totalCompletions: schedule.tasks } }
  if (suspended === true) return { $case: 'replicated', value: { replicas: 0 } }
  return scaling === undefined ? mode : { $case: 'replicated', value: { replicas: scaling.replicas } }
}

/**
 * Returns a version for the service's next spec, which no earlier spec had. The service's own version is provisional
 * and negative if the current entry has already changed the service.
 */
export function nextSpecVersion(service: Service, storeIndex: number): number {
  const version = service.meta?.version ?? 0
  return Math.max(version < 0 ? storeIndex : version, service.specVersion + 1, service.previousSpecVersion + 1)
}

/** Returns true while the leader carries out a release of the service's stack. */
export function isBeingReleased(view: ReadView, { spec }: Service): boolean {
  return view
    .byName('release', spec?.annotations?.labels[STACK_LABEL] ?? '')
    .some(({ origin, endedAtMs }) => origin !== ReleaseOrigin.SERVICES && endedAtMs === 0)
}

export function isOfPreview(view: ReadView, { serviceAnnotations }: Pick<Task, 'serviceAnnotations'>): boolean {
  return isPreview(view, ownerOf(serviceAnnotations?.labels))
}

/** Returns true while git, image updates and schedules wait, because the cluster was restored from a backup. */
export function isAutomationPaused(view: ReadView): boolean {
  return view.cluster()?.automationPaused === true
}

/** Returns true if tasks may be moved or killed when a node is short of memory. */
export function mayRelievePressure(view: ReadView): boolean {
  const { maintenance, spec } = view.cluster() ?? {}
  const isUpgrading = maintenance?.upgrade !== undefined && isOpen(maintenance.state)
  return !isUpgrading && spec?.noPressureRelief !== true
}

export { containerOf, isJobMode }

export type OneOffTask = Task & { readonly oneOff: NonNullable<Task['oneOff']> }

/** Returns the runs that have not ended, of one stack or of all. */
export const listOneOffTasks = (view: ReadView, stack?: string): readonly OneOffTask[] =>
  listStoredRuns(view, stack).filter((task) => !hasRunEnded(task))

/** Returns the runs that are not being removed, also those that have ended. */
export function listStoredRuns(view: ReadView, stack?: string): readonly OneOffTask[] {
  return [...view.tasks({ serviceId: '' })]
    .filter((task): task is OneOffTask => task.oneOff !== undefined && task.desiredState < TaskState.REMOVE)
    .filter(({ serviceAnnotations }) => stack === undefined || serviceAnnotations?.labels[STACK_LABEL] === stack)
}

/** Returns the spec with these keys of its Compose file, which Docker's JSON cannot carry. */
export function withComposeKeys(spec: ServiceSpec, composeKeys: ServiceSpec['composeKeys']): ServiceSpec {
  return spec.composeKeys === composeKeys ? spec : { ...spec, composeKeys }
}

/** Returns true if a client has sent the second spec with `--force`, or with Ansible's `force_update`. */
export function isForcedUpdate(before: ServiceSpec | undefined, after: ServiceSpec | undefined): boolean {
  const earlier = before?.task?.forceUpdate ?? 0
  const sent = after?.task?.forceUpdate ?? 0
  // Docker's client counts up, so a lower count comes from an old copy of the spec. Ansible sends the digits of
  // the time. Their number varies, so a later value may be lower.
  const isTimestamp = sent > 2 ** 32
  return isTimestamp ? sent !== earlier : sent > earlier
}

/** Returns whether the tasks use the host's network. They cannot be on the ingress network then. */
export function isOnHostNetwork(service: Service, view: ReadView): boolean {
  const networks = service.spec?.task?.networks ?? []
  return networks.some(({ target }) => view.get('network', target)?.spec?.driver?.name === 'host')
}
