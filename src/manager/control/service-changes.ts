/** Checks and stores a new or changed service within a transaction, for a client or for a release. */
import type { UpdateServiceRequest } from '../../../proto/gen/control.ts'
import { UpdateState, type Service, type ServiceSpec, type TaskSpec } from '../../../proto/gen/objects.ts'
import { failedPrecondition, hasClass, notImplemented } from '../../shared/base/errors.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'
import { requireFieldLevels } from '../../shared/service-spec/index.ts'
import { keepSlotVolumes } from '../../shared/service-spec/slot-volumes.ts'
import { checkLabelValues, validateServiceSpec } from '../../shared/validation/index.ts'
import { findIngress, needsIngress } from '../allocator/index.ts'
import { checkAutomation, ignoredReplicas, withForcedRun, withOwnReplicas, withStatuses } from '../automation/index.ts'
import { checkBackupLabels } from '../backup/index.ts'
import { isJobMode, nextSpecVersion, withComposeKeys } from '../facts/service-state.ts'
import type { SamplesByNode } from '../placement/index.ts'
import type { ReadView, WriteView } from '../store/contract.ts'
import { afterChange, afterRollback, hasFinished } from '../task-rules/ended.ts'
import { isSameService } from '../task-rules/same-spec.ts'
import { writeService, type SpecChange } from '../task-rules/service-versions.ts'
import { withChosenOrder } from '../task-rules/start-first.ts'
import { isBeyondReturn } from '../task-rules/update-status.ts'
import { withNeededSharing } from '../volumes/databases.ts'
import { withInheritedPlaces } from '../volumes/index.ts'
import { permitEmptyStart, withEmptyStart } from '../volumes/leaving.ts'
import { checkMountDrivers } from '../volumes/mount-drivers.ts'
import { volumeWarnings, warnOfKeptVolumes } from '../volumes/warnings.ts'
import { checkPorts, checkReferences, resolveNetworks } from './dependencies.ts'
import { withMigratedTraits, keepMigratedData } from './migrated-data.ts'
import { checkHttpPorts, portWarnings } from './ports.ts'
import { warnOfIdleRebalance } from './rebalance.ts'
import { requireFreeName } from './refusals.ts'
import { withRegistryAuth } from './registry-logins.ts'
import { checkServiceLimits } from './validate/service-limits.ts'
import { restoreVersion } from './versions.ts'
import { applyVolumeOptions } from './volume-options.ts'

type ValidSpec = ServiceSpec & { readonly task: TaskSpec }

interface ServiceUpdate extends Pick<
  UpdateServiceRequest,
  'spec' | 'rollback' | 'toVersion' | 'registryAuthFrom' | 'choosesOrder'
> {
  /** A release has decided about the slot volumes. Any other spec may come from a client that knows nothing of them. */
  readonly isPlanned?: boolean
}

/**
 * Checks a new service against the other objects, and creates it. Returns warnings. Writes nothing if it throws.
 *
 * @throws failed-precondition `no-ingress` if the service needs the ingress network and there is none
 */
export function addService(
  view: WriteView,
  id: string,
  spec: ValidSpec,
  change: SpecChange,
  traits: Pick<Service, 'joinsVolumes'> = {},
): readonly string[] {
  const accepted = acceptSpec(view, spec, '')
  const name = accepted.annotations?.name ?? ''
  const taken = `name conflicts with an existing object: service ${name} already exists`
  requireFreeName(view, 'service', accepted.annotations, taken)
  const created = withMigratedTraits({ ...newService(id, accepted, change.atMs), ...traits })
  const service = withInheritedPlaces(view, created)
  if (change.isRollback !== true) checkServiceLimits(view, withStatuses(service, change.atMs), undefined)
  requireIngress(view, service)
  checkHttpPorts(view, service)
  applyVolumeOptions(view, service)
  const warnings = [...checkLabels(view, service), ...portWarnings(view, service)]
  writeService(view, withStatuses(service, change.atMs), change)
  return warnings
}

/**
 * As `addService`, for an update or a rollback.
 * @throws failed-precondition `no-previous-spec`, `no-ingress`; invalid-argument `bad-spec`; not-implemented
 *   `mode-change`, `rename`
 */
export function changeService(
  view: WriteView,
  service: Service,
  request: ServiceUpdate,
  change: SpecChange,
  samples?: SamplesByNode,
): readonly string[] {
  const { atMs } = change
  const spec = request.spec && keepMigratedData(service.spec, request.spec)
  const next = request.rollback
    ? rolledBack(view, service, atMs)
    : withNewSpec(view, service, { ...request, spec }, atMs)
  if (change.isRollback !== true) checkServiceLimits(view, withStatuses(next, atMs), service)
  requireIngress(view, next)
  checkHttpPorts(view, next)
  applyVolumeOptions(view, next)
  const warnings = request.rollback
    ? []
    : [
        ...checkLabels(view, next),
        ...portWarnings(view, next),
        ...ignoredReplicas(service, next),
        ...warnOfIdleRebalance(view, service, next),
        ...(request.isPlanned === true ? [] : warnOfKeptVolumes(service, request.spec)),
      ]
  const ordered = request.choosesOrder === true ? withChosenOrder(view, next, samples) : next
  const permitted = withEmptyStart(view, withNeededSharing(view, ordered))
  const changed = afterChange(view, service, withNextIteration(withStatuses(permitted, atMs), atMs))
  const updated = request.rollback && hasFinished(view, service) ? afterRollback(view, changed) : changed
  writeService(view, request.rollback ? updated : withForcedRun(service, updated, view, atMs), change)
  return warnings
}

function newService(id: string, spec: ServiceSpec, nowMs: number): Service {
  const jobStatus = isJobMode(spec) ? { iteration: 0, lastExecutionMs: nowMs } : undefined
  return {
    id,
    meta: undefined,
    spec,
    previousSpec: undefined,
    specVersion: 0,
    previousSpecVersion: 0,
    endpoint: undefined,
    updateStatus: undefined,
    jobStatus,
    scaling: undefined,
    schedule: undefined,
    imageUpdate: undefined,
  }
}

/** Returns the spec as it is stored: with network ids instead of names, and all networks in the task's spec. */
function acceptSpec(view: ReadView, spec: ValidSpec, serviceId: string): ServiceSpec {
  const named = spec.task.networks.length > 0 ? spec.task.networks : spec.networks
  const accepted = { ...spec, networks: [], task: { ...spec.task, networks: resolveNetworks(view, named) } }
  requireFieldLevels(accepted, view.cluster()?.featureLevel ?? 0)
  checkReferences(view, accepted.task)
  checkPorts(view, accepted.endpoint?.ports ?? [], serviceId, stackOf(accepted.annotations?.labels))
  return accepted
}

/** Validates the labels that the cluster acts on. Returns warnings. */
function checkLabels(view: WriteView, service: Service): readonly string[] {
  const { spec } = service
  const cluster = view.cluster()
  checkLabelValues(service)
  if (spec === undefined) return []
  const ofVolumes = [
    ...checkMountDrivers(view, service),
    ...volumeWarnings(view, service),
    ...permitEmptyStart(view, service),
  ]
  const ofBackups = checkBackupLabels(spec, cluster?.backup?.enabled ?? false)
  return [...checkAutomation(spec, cluster), ...ofVolumes, ...ofBackups]
}

/** Returns the warnings that a stored service would get again, even if an update changed nothing. */
export function listLastingWarnings(view: ReadView, service: Service): readonly string[] {
  const { spec } = service
  if (spec === undefined) return []
  const cluster = view.cluster()
  try {
    return [
      ...checkAutomation(spec, cluster),
      ...checkMountDrivers(view, service),
      ...volumeWarnings(view, service),
      ...checkBackupLabels(spec, cluster?.backup?.enabled ?? false),
      ...portWarnings(view, service),
    ]
  } catch (error) {
    // A spec that an earlier version has accepted must not block the update that repairs it.
    if (hasClass(error, 'invalid-argument') || hasClass(error, 'failed-precondition')) return []
    throw error
  }
}

function requireIngress(view: ReadView, service: Service): void {
  if (needsIngress(service) && findIngress(view) === undefined) {
    throw failedPrecondition('no-ingress', 'service needs ingress network, but no ingress network is present', {
      hint: 'run "essaim network create --driver overlay --ingress ingress"',
    })
  }
}

const CREATE_AGAIN = 'remove the service and create it again; its volumes stay'

function withNewSpec(view: ReadView, service: Service, request: ServiceUpdate, nowMs: number): Service {
  const sent = request.toVersion === undefined ? request.spec : restoreVersion(view, service, request.toVersion)
  const requested =
    sent && request.isPlanned !== true
      ? withComposeKeys(keepSlotVolumes(service.spec, sent), service.spec?.composeKeys)
      : sent
  validateServiceSpec(requested)
  const spec = withRegistryAuth(
    withOwnReplicas(acceptSpec(view, requested, service.id), service),
    service,
    request.registryAuthFrom,
  )
  if (service.spec?.mode?.mode?.$case !== spec.mode?.mode?.$case) {
    throw notImplemented('mode-change', 'service mode change is not allowed', {
      facts: { field: 'Mode' },
      hint: CREATE_AGAIN,
    })
  }
  if (service.spec?.annotations?.name !== spec.annotations?.name) {
    throw notImplemented('rename', 'renaming services is not supported', {
      facts: { field: 'Name' },
      hint: CREATE_AGAIN,
    })
  }
  const isSame = isSameService(spec, service.spec)
  const keepsPrevious = isSame && needsPreviousSpec(service, request)
  const previous = keepsPrevious ? {} : { previousSpec: service.spec, previousSpecVersion: service.specVersion }
  const specVersion = nextSpecVersion(service, view.index)
  // Scaling must not turn a running update into one that stops the old tasks first.
  const keepsOrder =
    service.startFirstVersion === service.specVersion &&
    isSameService({ ...spec, mode: service.spec?.mode }, service.spec)
  return {
    ...service,
    ...previous,
    ...(keepsOrder && { startFirstVersion: specVersion }),
    spec,
    specVersion,
    updateStatus: request.toVersion === undefined || isSame ? undefined : toRollbackStatus(service, nowMs),
  }
}

/**
 * Returns whether an update without changes must keep the previous spec. A client's update normally replaces it, as in
 * Swarm: Shepherd compares the two specs to learn whether its update has changed the image.
 */
function needsPreviousSpec({ previousSpec, updateStatus }: Service, request: ServiceUpdate): boolean {
  if (request.isPlanned === true || request.toVersion !== undefined) return true
  // Otherwise an update that fails would roll back to itself.
  const isUnfinished = updateStatus?.state === UpdateState.UPDATING || updateStatus?.state === UpdateState.PAUSED
  return isUnfinished && previousSpec !== undefined
}

/** A job starts again immediately, so it has no update whose progress could be reported. */
function toRollbackStatus({ jobStatus }: Service, nowMs: number): Service['updateStatus'] {
  if (jobStatus !== undefined) return undefined
  const message = 'manually requested rollback'
  return { state: UpdateState.ROLLBACK_STARTED, startedAtMs: nowMs, completedAtMs: 0, message }
}

function rolledBack(view: ReadView, service: Service, nowMs: number): Service {
  const { previousSpec } = service
  if (previousSpec?.task === undefined) {
    throw failedPrecondition('no-previous-spec', `service ${service.id} does not have a previous spec`, {
      hint: 'it was not updated since it was created or rolled back; see "essaim service history"',
    })
  }
  // Objects that the old spec refers to may no longer exist, or its ports may be in use.
  acceptSpec(view, { ...previousSpec, task: previousSpec.task }, service.id)
  const { unverified } = service
  // The user has chosen the earlier version, so a later update may return to it too.
  const isChosen = unverified !== undefined && isBeyondReturn(service, service.previousSpecVersion)
  return {
    ...service,
    ...(isChosen && { unverified: { ...unverified, wasInterrupted: true } }),
    spec: keepSlotVolumes(service.spec, previousSpec),
    specVersion: service.previousSpecVersion,
    previousSpec: service.spec,
    previousSpecVersion: service.specVersion,
    updateStatus: toRollbackStatus(service, nowMs),
  }
}

/** Every update of a job without a schedule starts a new iteration. */
function withNextIteration(service: Service, nowMs: number): Service {
  const { jobStatus } = service
  return jobStatus === undefined || service.schedule !== undefined
    ? service
    : { ...service, jobStatus: { iteration: jobStatus.iteration + 1, lastExecutionMs: nowMs } }
}
