/** Describes the changes of a service. Pure. */
import { TaskState, UpdateState, type Service } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import type { HistoryEvent } from '../../shared/api-types/history.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { describesRollback, describesFailedCheck } from '../../shared/causes/foreign-texts.ts'
import { listRuns } from '../../shared/service-spec/process.ts'
import { findStopOrder } from '../../shared/service-spec/stops.ts'
import { containerOf } from '../facts/service-state.ts'
import type { Change, ReadView } from '../store/index.ts'
import { listChanges } from './changes.ts'

export function describeService(
  { type, object, previous }: Change<'service'>,
  view: ReadView,
): readonly HistoryEvent[] {
  const name = nameOf(object)
  const about = { Service: name, Stack: ownerOf(object.spec?.annotations?.labels) }
  if (type === 'remove')
    return [{ ...about, Kind: 'deploy', Level: 'info', Text: `${name} was removed`, Removed: true }]
  const events =
    previous === undefined
      ? [byUser(object, 'deploy', `${name} was created with the image ${containerOf(object.spec)?.image ?? ''}`)]
      : [
          describeSpec(previous, object, view),
          describeUpdate(previous, object, view),
          describeStop(previous, object),
          ...describePolicies(previous, object),
        ]
  return events.flatMap((event) => (event ? { ...about, ...event } : []))
}

function byUser({ changedBy }: Service, Kind: HistoryEvent['Kind'], Text: string): HistoryEvent {
  return { Kind, Level: 'info', Text, ...(changedBy && { User: changedBy }) }
}

function describeSpec(before: Service, after: Service, view: ReadView): HistoryEvent | undefined {
  if (before.specVersion === after.specVersion || !before.spec || !after.spec) return undefined
  const name = nameOf(after)
  const Changes = listChanges(before.spec, after.spec)
  const stored = view.get('serviceVersions', after.id)
  const version = stored?.meta?.version === after.meta?.version ? stored?.versions.at(-1) : undefined
  const [from, to] = [before, after].map(({ spec }) =>
    spec?.mode?.mode?.$case === 'replicated' ? spec.mode.mode.value.replicas : undefined,
  )
  if (version !== undefined || Changes.length > Number(from !== to)) {
    const cause = version?.cause ?? 'updated'
    const text = `${name} was ${cause}${version ? ` (now version ${version.number})` : ''}`
    const isRollback = version?.isRollback ?? describesRollback(cause)
    if (!isRollback) return { ...byUser(after, 'deploy', text), Changes }
    return { ...byUser(after, 'rollback', text), Level: 'warning', Changes }
  }
  if (from !== to) return byUser(after, 'scale', `${name} was scaled from ${from} to ${to}`)
  const forced = (after.spec.task?.forceUpdate ?? 0) - (before.spec.task?.forceUpdate ?? 0)
  if (forced === 0) return undefined
  const hasRun = before.schedule?.lastRunMs !== after.schedule?.lastRunMs
  if (hasRun && after.jobStatus) return byUser(after, 'deploy', `The job ${name} was started by hand`)
  // A run that a user forces counts twice: once for the user, and once for the schedule.
  const isScheduled = hasRun && forced === 1
  return byUser(after, 'deploy', `${name} was restarted${isScheduled ? ' by its schedule' : ''}`)
}

function describeStop(before: Service, after: Service): HistoryEvent | undefined {
  const name = nameOf(after)
  const toEvent = (Text: string, User = ''): HistoryEvent => ({
    Kind: 'scale',
    Level: 'info',
    Text,
    ...(User && { User }),
  })
  const { stop } = after
  if (stop?.isWhole === true && stop.order?.id !== before.stop?.order?.id)
    return stop.start ? undefined : toEvent(`${name} was stopped`, stop.user)
  if (stop === undefined) {
    if (before.stop === undefined) return undefined
    const { start, order } = before.stop
    if (start === undefined) return toEvent(`${name} is no longer stopped`)
    return toEvent(`${name} was ${order?.isRestart === true ? 'restarted' : 'started'}`, start.user)
  }
  const isStopped = (service: Service, key: string): boolean => findStopOrder(service, key) !== undefined
  const changed = [...stop.slots, ...(before.stop?.slots ?? [])].find(
    (key) => isStopped(before, key) !== isStopped(after, key),
  )
  if (changed === undefined) return undefined
  return toEvent(`${name}.${changed} ${isStopped(after, changed) ? 'was stopped' : 'is no longer stopped'}`)
}

const UPDATE_ENDS: Readonly<Partial<Record<UpdateState, readonly [what: string, isPaused: boolean]>>> = {
  [UpdateState.COMPLETED]: ['update', false],
  [UpdateState.PAUSED]: ['update', true],
  [UpdateState.ROLLBACK_COMPLETED]: ['rollback', false],
  [UpdateState.ROLLBACK_PAUSED]: ['rollback', true],
}

function describeUpdate(before: Service, after: Service, view: ReadView): HistoryEvent | undefined {
  const state = after.updateStatus?.state
  const end = state === undefined || state === before.updateStatus?.state ? undefined : UPDATE_ENDS[state]
  if (end === undefined) return undefined
  const [what, isPaused] = end
  // An update also ends if its failure action is `continue`, or if it finds only tasks that keep crashing.
  if (!isPaused && hasFailingTasks(view, after))
    return { Kind: 'update', Level: 'error', Text: `The ${what} of ${nameOf(after)} has ended, but its new tasks fail` }
  const Text = `The ${what} of ${nameOf(after)} ${isPaused ? 'was paused, because a new task failed' : 'is complete'}`
  return { Kind: 'update', Level: isPaused ? 'error' : 'info', Text }
}

function hasFailingTasks(view: ReadView, { id, specVersion }: Service): boolean {
  const tasks = [...view.tasks({ serviceId: id })].filter(({ desiredState }) => desiredState !== TaskState.REMOVE)
  return [...Map.groupBy(tasks, ({ slot, nodeId }) => slot || nodeId).values()].some((slot) => {
    const states = listRuns(slot)
      .filter((task) => task.specVersion === specVersion)
      .map(({ status }) => status?.state)
    const hasFailed = states.includes(TaskState.FAILED) || states.includes(TaskState.REJECTED)
    return hasFailed && !states.includes(TaskState.RUNNING) && !states.includes(TaskState.COMPLETE)
  })
}

function* describePolicies(before: Service, after: Service): Generator<HistoryEvent> {
  const { scaling, schedule, imageUpdate } = after
  const name = nameOf(after)
  if (scaling && before.scaling && scaling.replicas !== before.scaling.replicas) {
    const Text = `${name} was scaled from ${before.scaling.replicas} to ${scaling.replicas}: ${scaling.reason}`
    yield { Kind: 'scale', Level: 'info', Text }
  }
  if (schedule && schedule.lastSkipMs !== (before.schedule?.lastSkipMs ?? 0)) {
    const Text = `A scheduled run of ${name} was skipped, because an earlier run or an update had not ended`
    yield { Kind: 'exit', Level: 'warning', Text }
  }
  if (imageUpdate === undefined || imageUpdate.message === before.imageUpdate?.message) return
  if (imageUpdate.hasFailed ?? describesFailedCheck(imageUpdate.message))
    yield { Kind: 'update', Level: 'warning', Text: `${name} gets no image updates: ${imageUpdate.message}` }
}
