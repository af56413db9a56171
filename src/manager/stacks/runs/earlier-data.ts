/**
 * Gives the command of `essaim stack run --at` private copies of earlier data, and no way to change the live data.
 * Pure.
 */
import type { CreateRunRequest } from '../../../../proto/gen/runs.ts'
import { ContainerSpec, Mount, MountType, Volume, type Task } from '../../../../proto/gen/objects.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { FIRST_POINT } from '../../../shared/api-types/volume-history.ts'
import { failedPrecondition, invalidArgument, notFound } from '../../../shared/base/errors.ts'
import { findServiceDatabase } from '../../../shared/service-spec/databases.ts'
import type { DataSource } from '../../backup/restores.ts'
import { containerOf } from '../../facts/service-state.ts'
import type { ReadView } from '../../store/index.ts'
import { isVolumeOf, trackedMounts, writableMounts } from '../../volumes/mounts.ts'
import { listServices } from '../../facts/stack-index.ts'
import type { TaskModel } from './model.ts'
import { toCommandTask, type NewOneOff } from './tasks.ts'

/**
 * Creates the task of a command that runs on copies of earlier data.
 * @throws not-found `no-restore-point`; invalid-argument `bad-run`; failed-precondition `cannot-run`
 */
export function toEarlierTask(
  view: ReadView,
  model: TaskModel,
  request: CreateRunRequest & { readonly sources: readonly DataSource[] },
  identity: NewOneOff,
): Task {
  const database = request.entrypoint.length > 0 ? '' : findDatabaseKind(view, model)
  if (database !== '' && request.command.length === 0)
    throw invalidArgument(
      'bad-run',
      `name a command to run beside the database of ${nameOf(model)}, such as its client`,
    )
  const own = database === '' ? request : { ...request, command: [], env: [], user: '', workingDir: '', tty: false }
  const task = toCommandTask(view, model, own, identity)
  const copied = matchSources(task, request.sources)
  if (copied.size === 0) throw noEarlierData(view, model, request.stack)
  const nodeId = chooseNode(view, [...copied.values()])
  const volumes = [...copied].map(([target, { original, kind }]) => {
    const operation = { id: task.id, nodeId, kind }
    return [target, Volume.fromPartial({ ...original, id: `${task.id}:${target}`, operation })] as const
  })
  return {
    ...task,
    nodeId,
    spec: task.spec && { ...task.spec, runtime: { $case: 'container', value: isolate(model, task, copied) } },
    oneOff: task.oneOff && { ...task.oneOff, earlier: { volumes: Object.fromEntries(volumes), database } },
  }
}

/**
 * Creates the error for a service without earlier data, and suggests services that have volumes. Users often try the
 * application's service first, although the data belongs to the database's service.
 */
function noEarlierData(view: ReadView, model: TaskModel, stack: string): Error {
  const writers = listServices(view, stack).filter(({ spec }) =>
    trackedMounts(spec?.task).some(({ readOnly }) => !readOnly),
  )
  const advice = writers.length === 0 ? '' : `; run the command in ${writers.map(nameOf).sort().join(' or ')}`
  return notFound('no-restore-point', `service ${nameOf(model)} has no named volume with earlier data${advice}`)
}

function findDatabaseKind(view: ReadView, { spec, service }: TaskModel): string {
  const tasks = service ? [...view.tasks({ serviceId: service.id })] : []
  const [reported = ''] = tasks.flatMap(({ status }) => status?.container?.database ?? [])
  return findServiceDatabase(spec.task)?.database.kind ?? reported
}

/** Finds the source of earlier data for each volume mount, and returns the sources by mount target. */
function matchSources(task: Task, sources: readonly DataSource[]): ReadonlyMap<string, DataSource> {
  const matched = new Map<string, DataSource>()
  for (const { source: name, target, readOnly, volume } of trackedMounts(task.spec)) {
    const source = sources.find(({ original }) => isVolumeOf(name, task, original))
    if (source === undefined && readOnly) continue
    if (source === undefined)
      throw notFound('no-restore-point', `volume ${name} has no restore point and no backup; ${FIRST_POINT}`)
    if (volume?.subpath)
      throw failedPrecondition('cannot-run', `--at cannot mount a subpath of ${name}; use "essaim volume restore --as"`)
    matched.set(target, source)
  }
  return matched
}

/**
 * Chooses the node for the command. A restore point is available only on its own node. A backup is restored on the
 * volume's owner, which is already trusted with the live data.
 */
function chooseNode(view: ReadView, sources: readonly DataSource[]): string {
  const owners = sources.flatMap(
    ({ original }) => view.get('node', (view.get('volume', original.id) ?? original).nodeId) ?? [],
  )
  const [node] = [...sources.flatMap((source) => source.node ?? []), ...owners]
  if (node === undefined)
    throw failedPrecondition('cannot-run', 'the node of the data was removed; restore its volumes first')
  return node.id
}

/**
 * Mounts the copies, and makes the other shared mounts read-only. The service's names resolve to the task itself, so
 * that a client with its usual settings connects to the copy.
 */
function isolate(model: TaskModel, { spec }: Task, copied: ReadonlyMap<string, DataSource>): ContainerSpec {
  const container = containerOf({ ...model.spec, task: spec }) ?? ContainerSpec.create()
  const shared = writableMounts(spec)
  const mounts = container.mounts.map((mount) => {
    const { target, readOnly } = mount
    if (copied.has(target)) return Mount.fromPartial({ type: MountType.VOLUME, target, volume: { noCopy: true } })
    return { ...mount, readOnly: readOnly || shared.includes(mount) }
  })
  const names = new Set([nameOf(model), ...model.spec.task.networks.flatMap(({ aliases }) => aliases)])
  return { ...container, mounts, hosts: [...container.hosts, `127.0.0.1 ${[...names].join(' ')}`] }
}
