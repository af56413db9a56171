/** Turns the spec of a service into a one-off task. Pure. */
import { ContainerSpec, MountType, Task, TaskState, type TaskSpec } from '../../../../proto/gen/objects.ts'
import type { CreateRunRequest } from '../../../../proto/gen/runs.ts'
import { findTaskContainment } from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { conflict } from '../../../shared/base/errors.ts'
import { findServiceDatabase } from '../../../shared/service-spec/databases.ts'
import { withAnonymousVolumes } from '../../../shared/service-spec/slot-volumes.ts'
import { containerOf } from '../../facts/service-state.ts'
import { isFullyStopped } from '../../task-rules/stops.ts'
import type { ReadView } from '../../store/index.ts'
import { shouldRun, mayRun, newestFirst } from '../../task-rules/task-life.ts'
import { GLOBAL_SLOT, trackedMounts } from '../../volumes/mounts.ts'
import { listGuarded } from '../../volumes/warnings.ts'
import { withoutClaims } from '../releases/model/commands.ts'
import type { TaskModel } from './model.ts'

/** Caps the grace period, so that a command that ignores its stop signal cannot delay a restore for long. */
const MAX_GRACE_NS = 10e9

export interface NewOneOff {
  readonly id: string
  readonly userId: string
  readonly nowMs: number
}

/**
 * Creates the task of a command. The task waits in the state READY until its client starts it.
 * @throws conflict `database-in-use`
 */
export function toCommandTask(view: ReadView, found: TaskModel, request: CreateRunRequest, identity: NewOneOff): Task {
  // As in `docker compose run`, the command gets anonymous volumes of its own. A run on earlier data gets copies.
  const model = request.earlier === undefined ? { ...found, spec: withAnonymousVolumes(found.spec) } : found
  const { task } = model.spec
  const container = withCommand(containerOf(model.spec) ?? ContainerSpec.create(), request)
  const spec: TaskSpec = {
    ...withoutClaims(task),
    runtime: { $case: 'container', value: protectDatabase(view, model, container, request) },
  }
  const command = { ...toOneOff(view, model, identity), spec, desiredState: TaskState.READY }
  const { detachment, userName } = request
  const awaitedServices = request.noDeps === true ? [] : (model.awaitedServices ?? [])
  return {
    ...command,
    ...(detachment && { logDriver: task.logDriver }),
    oneOff: command.oneOff && { ...command.oneOff, detachment, awaitedServices, userName },
  }
}

function toOneOff(view: ReadView, model: TaskModel, { id, userId, nowMs }: NewOneOff): Task {
  return Task.fromPartial({
    id,
    ...findPlace(view, model),
    annotations: { name: `${nameOf(model)}.run.${id}` },
    serviceAnnotations: model.spec.annotations,
    status: { state: TaskState.NEW, message: 'created', timestampMs: nowMs },
    // Keep no log: viewers can read logs, and the output may be a database dump.
    logDriver: { name: 'none' },
    containment: findTaskContainment(view, model.spec),
    sharesDatabase: false,
    oneOff: { userId, seenAtMs: nowMs, fromRelease: model.service === undefined },
  })
}

/**
 * Chooses the slot and node of a one-off task, so that it gets the data of the service's first slot. The scheduler
 * follows volumes but not bind mounts, so a task with only bind mounts is pinned to the slot's node.
 */
function findPlace(view: ReadView, { spec, service }: TaskModel): Pick<Task, 'slot' | 'nodeId'> {
  const placed = service ? [...view.tasks({ serviceId: service.id })].filter(({ nodeId }) => nodeId !== '') : []
  const [first] = placed.sort(
    (a, b) => a.slot - b.slot || Number(shouldRun(b)) - Number(shouldRun(a)) || newestFirst(a, b),
  )
  if (first?.slot === GLOBAL_SLOT) return { slot: GLOBAL_SLOT, nodeId: first.nodeId }
  const slot = first?.slot ?? 1
  const hasHostDirectory = containerOf(spec)?.mounts.some(({ type }) => type === MountType.BIND) === true
  if (!hasHostDirectory || trackedMounts(spec.task).length > 0) return { slot, nodeId: '' }
  return { slot, nodeId: (first ?? service?.data?.places[0])?.nodeId ?? '' }
}

function withCommand(container: ContainerSpec, request: CreateRunRequest): ContainerSpec {
  const { command, entrypoint, env, user, workingDir, tty } = request
  const toName = (entry: string): string => entry.replace(/=.*/s, '')
  const overridden = new Set(env.map(toName))
  return ContainerSpec.fromPartial({
    ...container,
    command: entrypoint.length > 0 ? entrypoint : container.command,
    args: hasOwnCommand(request) ? command : container.args,
    env: [...container.env.filter((entry) => !overridden.has(toName(entry))), ...env.map(escapeTemplates)],
    user: user || container.user,
    dir: workingDir || container.dir,
    tty,
    openStdin: request.detachment === undefined,
    // Drop the service's hostname, or other tasks could resolve it to this task.
    hostname: '',
    healthCheck: { test: ['NONE'] },
    stopGracePeriodNs: Math.min(container.stopGracePeriodNs ?? MAX_GRACE_NS, MAX_GRACE_NS),
  })
}

/** Escapes `{{` in a variable from the command line, which the node would otherwise expand as a template. */
const escapeTemplates = (text: string): string => text.replaceAll(/\{{2,}/g, '{{"$&"}}')

const hasOwnCommand = ({ command, entrypoint }: CreateRunRequest): boolean => command.length + entrypoint.length > 0

/**
 * Refuses a command that would start a second database server, and mounts the database's files read-only for any other
 * command. The node refuses a second server at container start, but cannot know what a user will type into a shell.
 */
function protectDatabase(
  view: ReadView,
  { spec, service }: TaskModel,
  container: ContainerSpec,
  request: CreateRunRequest,
): ContainerSpec {
  if (service === undefined || request.earlier !== undefined) return container
  const guarded = listGuarded(view, service)
    .map(({ source }) => source)
    .filter((source) => container.mounts.some((mount) => mount.source === source))
  const hasServer = [...view.tasks({ serviceId: service.id })].some((task) => shouldRun(task) || mayRun(task))
  if (guarded.length === 0 || !hasServer || isFullyStopped(view, service)) return container

  const named = findServiceDatabase({ ...spec.task, runtime: { $case: 'container', value: container } })
  if (!hasOwnCommand(request) || (named !== undefined && container.command.length === 0)) {
    const advice = `name another command, or first stop the service with "essaim stack stop ${request.stack} ${request.service}"`
    throw conflict('database-in-use', `a second server would corrupt the database in ${guarded.join(', ')}; ${advice}`)
  }
  const mounts = container.mounts.map((mount) =>
    guarded.includes(mount.source) ? { ...mount, readOnly: true } : mount,
  )
  return { ...container, mounts }
}
