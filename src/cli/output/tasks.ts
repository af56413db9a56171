/** Formats tasks for `service ps`, `node ps` and `stack ps`. Follows docker/cli, cli/command/task. */
import { humanDuration } from '../../shared/base/units.ts'
import { formatRestarts, toDetailedState } from '../../shared/api-types/task-process.ts'
import { listedImage } from '../../shared/syntax/image-reference.ts'
import type { NodeObject, TaskObject } from '../swarm-types.ts'
import { renderListing, type Fields } from './listing.ts'
import { compareNames } from './name-order.ts'

export interface TaskListOptions {
  readonly nowMs: number
  readonly noResolve: boolean
  readonly noTrunc: boolean
  readonly quiet: boolean
  readonly format?: string | undefined
  /** Nodes by id. */
  readonly nodes: ReadonlyMap<string, NodeObject>
  readonly serviceNames: ReadonlyMap<string, string>
}

interface Row {
  readonly task: TaskObject
  /** The task's name, after ` \_ ` if a newer task has the same slot. */
  readonly shownName: string
}

/** Docker cuts longer errors, unless `--no-trunc` is given. */
const MAX_ERROR_LENGTH = 30

/** Docker's API has no state for a stopped replica, and calls it ready. */
const nameState = ({ Stopped }: TaskObject, state: string): string =>
  Stopped === true && state === 'ready' ? 'Stopped' : capitalised(state)

export function renderTasks(tasks: readonly TaskObject[], options: TaskListOptions): string {
  const cut = (id: string): string => (options.noTrunc ? id : id.slice(0, 12))
  const fields: Fields<Row> = {
    ID: ['ID', ({ task }) => cut(task.ID)],
    Name: ['NAME', ({ shownName }) => shownName],
    Image: ['IMAGE', ({ task }) => formatImage(task, options.noTrunc)],
    Node: ['NODE', ({ task }) => (options.noResolve ? (task.NodeID ?? '') : nodeName(task, options.nodes))],
    DesiredState: ['DESIRED STATE', ({ task }) => nameState(task, task.DesiredState)],
    CurrentState: ['CURRENT STATE', ({ task }) => formatState(task, options.nowMs)],
    Error: ['ERROR', ({ task }) => formatError(task, options.noTrunc)],
    Ports: ['PORTS', ({ task }) => formatPorts(task)],
  }
  return renderListing(toRows(sorted(tasks, options), options), {
    fields,
    columns: '{{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}\t{{.Error}}\t{{.Ports}}',
    format: options.format,
    quiet: options.quiet ? ({ task }) => cut(task.ID) : undefined,
  })
}

/** Sorts by service and slot (or node), with the newest task first. */
function sorted(tasks: readonly TaskObject[], options: TaskListOptions): readonly TaskObject[] {
  return [...tasks].sort((a, b) => {
    const names = compareNames(slotName(a, options), slotName(b, options))
    return names !== 0 ? names : compareNames(b.CreatedAt, a.CreatedAt)
  })
}

function slotName(task: TaskObject, options: TaskListOptions): string {
  if (task.Run !== undefined) return `${task.Run.Service}.run`
  const service = options.noResolve ? task.ServiceID : (options.serviceNames.get(task.ServiceID) ?? task.ServiceID)
  if (task.Spec.NetworkAttachmentSpec !== undefined) return task.Spec.NetworkAttachmentSpec.ContainerID.slice(0, 12)
  return (task.Slot ?? 0) > 0 ? `${service}.${task.Slot ?? 0}` : `${service}.${task.NodeID ?? ''}`
}

function toRows(tasks: readonly TaskObject[], options: TaskListOptions): readonly Row[] {
  let before = ''
  return tasks.map((task) => {
    const name = slotName(task, options)
    // Docker indents older tasks only in its default table.
    const indent =
      name === before &&
      task.Run === undefined &&
      !options.quiet &&
      (options.format === undefined || options.format.startsWith('table'))
    before = name
    return { task, shownName: indent ? ` \\_ ${name}` : name }
  })
}

function formatImage(task: TaskObject, noTrunc: boolean): string {
  const image = task.Spec.ContainerSpec?.Image ?? ''
  return noTrunc ? image : listedImage(image)
}

function nodeName(task: TaskObject, nodes: ReadonlyMap<string, NodeObject>): string {
  const node = task.NodeID === undefined ? undefined : nodes.get(task.NodeID)
  if (node === undefined) return task.NodeID ?? ''
  return (node.Spec.Name ?? '') === '' ? node.Description.Hostname : (node.Spec.Name ?? '')
}

export function capitalised(state: string): string {
  return state.charAt(0).toUpperCase() + state.slice(1)
}

function formatState(task: TaskObject, nowMs: number): string {
  const { Status } = task
  const age = humanDuration((nowMs - Date.parse(Status.Timestamp)) / 1000).toLowerCase()
  if (task.Run?.ExitCode !== undefined) return `Exited (${task.Run.ExitCode}) ${age} ago`
  return `${nameState(task, toDetailedState(Status))} ${age} ago${formatRestarts(Status)}`
}

function formatError(task: TaskObject, noTrunc: boolean): string {
  // `LastExit` is the cause of the last restart. A task that is complete has succeeded since then.
  const earlierError = task.Status.State === 'complete' ? undefined : task.Status.Process?.LastExit?.Err
  const text = task.Run?.EndReason ?? task.Status.Err ?? earlierError ?? ''
  if (text === '') return ''
  const shown =
    !noTrunc && [...text].length > MAX_ERROR_LENGTH ? `${[...text].slice(0, MAX_ERROR_LENGTH - 1).join('')}…` : text
  return `"${shown}"`
}

function formatPorts(task: TaskObject): string {
  return (task.Status.PortStatus?.Ports ?? [])
    .map(
      (port) => `${port.HostIP ?? '*'}:${port.PublishedPort ?? 0}->${port.TargetPort ?? 0}/${port.Protocol ?? 'tcp'}`,
    )
    .join(',')
}
