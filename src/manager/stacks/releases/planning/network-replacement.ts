/**
 * Gives a network other settings, by replacing it with a new one of the same name.
 *
 * The new network may need the subnet of the old one, so all services must leave that together. They are taken down,
 * and the release starts them in their usual order. That is acceptable only while no working version depends on them.
 */
import { TaskState, type NetworkSpec, type Service, type Task } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { failedPrecondition, naming } from '../../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../../shared/base/ids.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { addNetwork } from '../../../control/networks.ts'
import { find } from '../../../control/references.ts'
import { isInFirstReleases } from '../../../facts/release-state.ts'
import { nextSpecVersion } from '../../../facts/service-state.ts'
import type { ReadView, WriteView } from '../../../store/index.ts'
import { writeService } from '../../../task-rules/service-versions.ts'
import { isDead, shouldRun, withDesiredState } from '../../../task-rules/task-life.ts'
import { recordCommand, requireLastingData, type StackCommand } from '../../stops/commands.ts'
import { stackOfSpec } from '../model/records.ts'
import { lackedWorkingVersion, readEarlierState } from '../model/unverified.ts'
import type { Draft } from './draft.ts'

export interface NetworkReplacement {
  readonly oldId: string
  readonly id: string
  readonly spec: NetworkSpec
  /** Empty if the file has only dropped settings. The old network then satisfies it too. */
  readonly differences: readonly string[]
}

/** @throws failed-precondition `network-changed`, `anonymous-data`; the errors of `addNetwork` */
export function planReplacements(draft: Draft, desired: DesiredStack, all: readonly NetworkReplacement[]): void {
  const { view } = draft.writer
  const replacements = all.filter(
    ({ oldId, differences }) => differences.length > 0 || findObstacle(draft, view, desired, oldId) === undefined,
  )
  if (replacements.length === 0) return
  for (const service of listUsers(view, replacements))
    if (service.stop === undefined) draft.takenDown.add(nameOf(service))

  const command = toDownCommand(draft)
  const newIds = new Map(replacements.map(({ oldId, id }) => [oldId, id]))
  draft.prepareAll((actor, whole) => {
    // The checks run again when the release is stored, because a container may have joined since the plan.
    for (const replacement of replacements) requireNoObstacle(draft, whole, desired, replacement)
    const users = listUsers(whole, replacements)
    // Two networks may exchange their subnets.
    for (const { oldId } of replacements) actor.view.remove('network', oldId)
    for (const { id, spec } of replacements)
      naming(`network ${nameOf({ spec })}`, () => addNetwork(actor.view, id, actor.claimObject(spec)))
    for (const service of users) {
      requireLastingData(whole, service)
      moveService(draft, whole, service, newIds)
      recordCommand(whole, command, find(whole, 'service', service.id))
      removeTasks(whole, service)
    }
  })
  for (const { spec } of replacements)
    draft.changes.push({ Action: 'update', Kind: 'network', Name: nameOf({ spec }), Effect: 'creates it again' })
}

function listUsers(view: ReadView, replacements: readonly NetworkReplacement[]): readonly Service[] {
  const users = replacements.flatMap(({ oldId }) => [...view.servicesUsing('network', oldId)])
  return [...new Map(users.map((service) => [service.id, service])).values()]
}

function requireNoObstacle(draft: Draft, view: ReadView, desired: DesiredStack, replacement: NetworkReplacement): void {
  const { oldId, spec, differences } = replacement
  const obstacle = findObstacle(draft, view, desired, oldId)
  if (obstacle === undefined) return
  throw failedPrecondition(
    'network-changed',
    `network ${nameOf({ spec })} cannot be changed: ${[...differences, obstacle].join('; ')}. Nothing was deployed. ` +
      'Or give the network a new `name:` in the file: the services then move to a new network',
  )
}

/** Returns what keeps the network from being replaced, and how to end that. */
function findObstacle(draft: Draft, view: ReadView, desired: DesiredStack, networkId: string): string | undefined {
  const { stack } = draft.writer
  if (draft.kind !== 'desired') return 'only a deployment of the files can replace it'
  const users = [...view.servicesUsing('network', networkId)]
  // The user may not be allowed to know their names.
  if (users.some(({ spec }) => stackOfSpec(spec) !== stack))
    return 'a service outside the stack uses it, and must leave it first'
  if ([...view.tasks({ networkId })].some((task) => task.serviceId === '' && shouldRun(task) && !isDead(task)))
    return 'a container or a command uses it, and must end first'

  const isFirst = isInFirstReleases(view, stack)
  const isDeployed = (name: string): boolean =>
    desired.services.some((entry) => entry.name === name) || (desired.prune && !draft.omitted.has(name))
  const mayTakeDown = (service: Service): boolean =>
    isDeployed(nameOf(service)) && (isFirst || lackedWorkingVersion(readEarlierState(view, service)))
  const active = users.find((service) => !isIdle(view, service) && !mayTakeDown(service))
  return active && `${nameOf(active)} uses it, so run "essaim compose down" first`
}

/** A `down` does not mark jobs, and not every service that has finished. */
function isIdle(view: ReadView, { id, stop, jobStatus, schedule }: Service): boolean {
  if (stop?.isDown === true) return true
  const tasks = [...view.tasks({ serviceId: id })]
  return schedule === undefined && (jobStatus !== undefined || tasks.length > 0) && tasks.every(hasEnded)
}

const hasEnded = (task: Task): boolean => isDead(task) || !shouldRun(task)

function toDownCommand({ writer: { random, user } }: Draft): StackCommand {
  const order = { id: newClusterObjectId(random), isRestart: false }
  return { action: 'stop', order, isDown: true, isWhole: false, user, names: [], dependencies: new Map() }
}

function moveService(draft: Draft, view: WriteView, service: Service, newIds: ReadonlyMap<string, string>): void {
  const { number, user, nowMs } = draft.writer
  const { spec, endpoint } = service
  if (spec?.task === undefined) return
  const networks = spec.task.networks.map((each) => ({ ...each, target: newIds.get(each.target) ?? each.target }))
  const moved = {
    ...service,
    spec: { ...spec, task: { ...spec.task, networks } },
    specVersion: nextSpecVersion(service, view.index),
    // The allocator would free these only once it has new ones, for which it may need their subnet.
    endpoint: endpoint && {
      ...endpoint,
      virtualIps: endpoint.virtualIps.filter((each) => !newIds.has(each.networkId)),
    },
  }
  writeService(view, moved, {
    cause: `moved to a new network by release ${number}`,
    user: user || undefined,
    atMs: nowMs,
  })
}

/** A stopped or finished task keeps its container, and with that its addresses. */
function removeTasks(view: WriteView, { id }: Service): void {
  for (const task of [...view.tasks({ serviceId: id })]) {
    const hasAddresses = !isDead(task) || task.isRevivable === true
    if (hasAddresses) view.update('task', withDesiredState(task, TaskState.REMOVE, view))
  }
}
