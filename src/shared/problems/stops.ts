/**
 * Lists what users have stopped. A stop is intended, so it is no problem and sends no alert, unless somebody has
 * reason to expect that the service runs.
 */
import { RestartCondition, type Service, type Task } from '../../../proto/gen/objects.ts'
import type { ProblemList } from '../../../proto/gen/status.ts'
import { findStopOrder, isHalted, toSlotKey } from '../service-spec/stops.ts'
import type { CheckedService, StatusFacts, WaitingStart } from './facts.ts'
import { listFaultCauses } from './faults.ts'
import { createFinding, toServiceSubject, type ProblemFinding } from './finding.ts'
import { formatHostname } from './nodes.ts'
import { isOut } from './services.ts'

const isInStoppedSlot = (service: Service, task: Task): boolean => findStopOrder(service, toSlotKey(task)) !== undefined

/** Returns true if the task's slot is stopped, and nobody has asked for its start. */
function isMeantToStayStopped(service: Service, task: Task): boolean {
  const start = service.stop?.start
  return isInStoppedSlot(service, task) && (start === undefined || start.exceptSlots.includes(toSlotKey(task)))
}

export function withoutStoppedSlots(checked: CheckedService): CheckedService {
  const { service, slots } = checked
  if (service.stop === undefined) return checked
  return { ...checked, slots: slots.filter((tasks) => !tasks.some((task) => isInStoppedSlot(service, task))) }
}

export function listStoppedServices({
  services,
  waitingFailovers = [],
  ungrantedServiceIds = [],
}: StatusFacts): ProblemList['stopped'] {
  return services.flatMap(({ service, slots }) => {
    if (service.stop === undefined || service.stop.start?.exceptSlots.length === 0) return []
    const { name, stack } = toServiceSubject(service)
    const stopped = slots.flatMap(([task]) => (task && isMeantToStayStopped(service, task) ? toSlotKey(task) : []))
    const replicas = stopped.length < slots.length ? stopped.map((key) => `${name}.${key}`) : []
    const volumes = waitingFailovers.filter(({ claims }) => claims.some(({ serviceName }) => serviceName === name))
    return {
      name,
      stack,
      replicas,
      waitingFailovers: volumes.map((volume) => volume.name),
      lacksGrant: ungrantedServiceIds.includes(service.id),
      hasMissedRelease: service.stop.missedRelease !== undefined,
    }
  })
}

export function findStopProblem(facts: StatusFacts, checked: CheckedService): ProblemFinding | undefined {
  if (checked.service.stop === undefined) return undefined
  return findWaitingStart(facts, checked) ?? findStopAfterReboot(facts, checked)
}

function findWaitingStart(facts: StatusFacts, { service, slots }: CheckedService): ProblemFinding | undefined {
  const { waitingStarts = [] } = facts
  const waiting = waitingStarts.find((each) => each.service.id === service.id)
  if (waiting === undefined) return undefined
  const subject = toServiceSubject(service)
  const awaited = waiting.dependencies.map((dependency) => toServiceSubject(dependency).name).join(', ')
  const reason = awaited === '' ? 'its processes have not stopped yet' : `it waits for ${awaited}`
  const look = `See "essaim stack ps ${subject.stack}"`
  const withoutWait = `"essaim stack start --no-deps ${subject.stack} ${subject.name}" starts it without its dependencies`
  return createFinding('start-waiting', `service/${subject.id}`, {
    critical: isOut(facts, slots),
    subject,
    message: `Service ${subject.name} has not started yet: ${reason}`,
    reason,
    advice: awaited === '' ? look : `${look}; ${withoutWait}`,
    causes: [
      ...listBlockers(waiting, waitingStarts).map(({ id }) => `service/${id}`),
      ...slots.flatMap((tasks) => listFaultCauses(facts, tasks)),
    ],
  })
}

/** Returns the services for which a start waits, directly or not, and that do not wait for others themselves. */
function listBlockers({ dependencies }: WaitingStart, starts: readonly WaitingStart[]): readonly Service[] {
  const listAwaited = ({ id }: Service) => starts.find(({ service }) => service.id === id)?.dependencies ?? []
  const found = new Map(dependencies.map((service) => [service.id, service]))
  // The loop also visits the services that it adds.
  for (const service of found.values()) for (const next of listAwaited(service)) found.set(next.id, next)
  return [...found.values()].filter((service) => listAwaited(service).length === 0)
}

/**
 * Docker starts a stopped container with `restart: always` after a reboot. Backup containers rely on that, because they
 * forget what they have stopped. Here the stop lasts, since somebody may be repairing the files.
 */
function findStopAfterReboot(facts: StatusFacts, { service, slots }: CheckedService): ProblemFinding | undefined {
  if (service.spec?.composeKeys?.restartsUnlessStopped === true) return undefined
  const hasOutlastedReboot = ({ stop, nodeId }: Task): boolean => {
    const bootId = facts.nodes.get(nodeId)?.description?.bootId
    return stop?.bootId !== undefined && bootId !== undefined && stop.bootId !== bootId
  }
  const task = slots
    .flat()
    .filter((each) => isHalted(each) && isMeantToStayStopped(service, each))
    .find((each) => each.supervision?.condition === RestartCondition.ANY && hasOutlastedReboot(each))
  if (task === undefined) return undefined
  const subject = toServiceSubject(service)
  const replica = `${subject.name}.${toSlotKey(task)}`
  const reason = `"docker stop" stopped ${replica} before ${formatHostname(facts, task.nodeId)} rebooted`
  return createFinding('stopped-after-reboot', `service/${subject.id}`, {
    critical: isOut(facts, slots),
    subject,
    message: `Service ${subject.name} is still stopped despite "restart: always": ${reason}`,
    reason,
    advice: `Unless somebody is working on its files, run "docker start ${replica}"; if the stop is intended, repeat it with "docker stop ${replica}"`,
  })
}
