/** Plans a stop, a start or a restart of several services, and records it in each of them. Pure. */
import {
  DependencyCondition,
  ServiceStop,
  type Service,
  type ServiceStop_Start,
  type StopOrder,
} from '../../../../proto/gen/objects.ts'
import type { StackActionRequest } from '../../../../proto/gen/stops.ts'
import { authorizeServiceStart } from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type { StackAction } from '../../../shared/api-types/stops.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import { staysStopped } from '../../../shared/service-spec/stops.ts'
import { listServices } from '../../facts/stack-index.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { hasEndedReplicas, hasFinished, needsConsentToRepeat } from '../../task-rules/ended.ts'
import { isRevoked } from '../../task-rules/grants.ts'
import { canHalt } from '../../task-rules/stops.ts'
import { listAdoptablePaths, listLiveTasks } from '../releases/model/adoption.ts'
import { findLiveTask } from '../releases/model/observe.ts'
import { runsOnce } from '../releases/model/specs.ts'
import { refuseOldCode } from '../releases/model/unverified.ts'
import {
  findNamedServices,
  listLeftovers,
  readDependencies,
  withRelatedServices,
  type Dependencies,
} from './selection.ts'

export interface StackCommand {
  readonly action: StackAction
  readonly order: StopOrder
  readonly isDown: boolean
  /** The user has named no services. */
  readonly isWhole: boolean
  readonly user: string
  /** The full names of the services to which it applies. */
  readonly names: readonly string[]
  readonly dependencies: Dependencies
}

type StartCommand = Pick<StackCommand, 'user' | 'names' | 'dependencies'>

/**
 * @throws failed-precondition `job-not-startable`, `anonymous-data` and `missed-release`; the errors of
 *   `findNamedServices`
 */
export function planCommand(
  view: ReadView,
  action: StackAction,
  request: StackActionRequest,
  id: string,
): StackCommand & { readonly unrepeated: readonly string[] } {
  const { stack, user, timeoutSeconds, skipsDependencies, isDown } = request
  const requested = findNamedServices(view, request)
  const isWhole = request.services.length === 0
  const named = isWhole ? [] : requested
  const job = named.find(({ spec }) => runsOnce(spec))
  if (job !== undefined && action !== 'stop') {
    const advice = `run it with "essaim stack run ${stack} ${nameOf(job).replace(`${stack}_`, '')}"`
    throw failedPrecondition('job-not-startable', `${nameOf(job)} is a job, which a release runs; ${advice}`)
  }

  const dependencies = readDependencies(view, stack)
  const selected = withRelatedServices(action, requested.map(nameOf), skipsDependencies ? new Map() : dependencies)
  const leftovers = listLeftovers(view, stack)
  const applies = (service: Service): boolean => {
    if (request.excluded.includes(nameOf(service))) return false
    if (runsOnce(service.spec)) return action === 'stop' && findLiveTask(view, service.id, true) !== undefined
    const isFinished = service.stop === undefined && hasFinished(view, service)
    if (isFinished && leftovers.includes(nameOf(service)) && !named.includes(service)) return false
    // A finished service has nothing to stop. But after `down`, its next run gets a new container.
    if (isFinished && action === 'stop') return isDown && !needsConsentToRepeat(view, service)
    // `restart: true` starts nothing that is stopped.
    return action !== 'restart' || requested.includes(service) || !staysStopped(service)
  }
  const lacksConsent = (service: Service): boolean =>
    action !== 'stop' && service.stop === undefined && !named.includes(service) && needsConsentToRepeat(view, service)
  const candidates = listServices(view, stack).filter((service) => selected.has(nameOf(service)) && applies(service))
  const services = candidates.filter((service) => !lacksConsent(service))
  const unrepeated = candidates.filter(lacksConsent).map(nameOf).sort()
  if (action !== 'start') for (const service of services) requireLastingData(view, service)
  if (action !== 'stop') for (const service of services) authorizeServiceStart(view, service)
  if (action !== 'stop') for (const service of services) refuseOldCode(stack, service)
  const order = { id, timeoutSeconds, isRestart: action === 'restart' }
  return { action, isDown, isWhole, order, user, names: services.map(nameOf).sort(), dependencies, unrepeated }
}

/**
 * A task with Swarm's meaning ends with its process, and takes its anonymous volumes with it.
 * @throws failed-precondition `anonymous-data`
 */
export function requireLastingData(view: ReadView, service: Service): void {
  const keepsContainers = listLiveTasks(view, service).every(canHalt)
  if (keepsContainers || service.spec === undefined) return
  const paths = listAdoptablePaths(view, service, service.spec)
  if (paths.length === 0) return
  const loss = `stopping ${nameOf(service)} would delete its files in ${paths.join(' and ')}, which no named volume holds`
  const advice = 'deploy the stack once with "essaim stack deploy", which keeps them, or name only the other services'
  throw failedPrecondition('anonymous-data', `${loss}; ${advice}`)
}

/** Records the command in one of its services. */
export function recordCommand(view: WriteView, command: StackCommand, service: Service): void {
  if (command.action === 'start') {
    recordStart(view, command, service)
    return
  }
  // The current run of a job ends. Only a schedule would begin another, so only a scheduled job stays stopped.
  const jobStatus = service.jobStatus && { ...service.jobStatus, stopped: true }
  view.update('service', {
    ...service,
    jobStatus,
    stop: runsOnce(service.spec) ? undefined : planStop(view, command, service),
  })
}

function planStop(view: ReadView, command: StackCommand, service: Service): ServiceStop {
  const { action, order, user, names, dependencies } = command
  const isDependent = (name: string): boolean =>
    (dependencies.get(name) ?? []).some((need) => need.service === nameOf(service))
  return {
    order,
    user,
    isWhole: true,
    isDown: command.isDown || service.stop?.isDown,
    missedRelease: service.stop?.missedRelease,
    slots: [],
    specVersion: service.specVersion,
    // A dependent may take a day to stop, which must not delay a revocation.
    stopsAfter: isRevoked(view, service) ? [] : names.filter(isDependent),
    start: action === 'restart' ? withOrderOnly(toStart(command, service)) : undefined,
  }
}

/** Records nothing if all replicas are already meant to run. */
export function recordStart(view: WriteView, command: StartCommand, service: Service): void {
  if (service.stop === undefined && !hasEndedReplicas(view, service)) return
  // Replicas that have ended by themselves wait for their dependencies too. This record stops no slot meanwhile.
  const stop = service.stop ?? ServiceStop.create({ order: {}, specVersion: service.specVersion })
  view.update('service', { ...service, stop: { ...stop, start: toStart(command, service) } })
}

function toStart({ names, dependencies, user }: StartCommand, service: Service): ServiceStop_Start {
  const declared = dependencies.get(nameOf(service)) ?? []
  return { user, exceptSlots: [], needs: declared.filter((need) => names.includes(need.service)) }
}

/** The service may have worked without its dependencies, so a restart takes only the order from them. */
function withOrderOnly(start: ServiceStop_Start): ServiceStop_Start {
  const needs = start.needs.map((need) => ({ ...need, condition: DependencyCondition.STARTED, optional: true }))
  return { ...start, needs }
}
