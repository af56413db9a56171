/** The rows of `essaim compose ps`, with the fields that Compose has for `--format`. */
import type { ContainerInspect, Port } from '../../shared/api-types/containers.ts'
import { IMAGE_LABEL, stackOf } from '../../shared/base/stack-labels.ts'
import { humanDuration } from '../../shared/base/units.ts'
import { cutId, ellipsis, goTime, portsText } from '../output/container-rows.ts'
import { labelFields } from '../output/labels.ts'
import type { Fields } from '../output/listing.ts'
import { hasEnded, nameRun, type RunTask } from '../stack/run-tasks.ts'
import type { ServiceObject } from '../swarm-types.ts'
import { toContainerName, toServiceKey, toState, type ComposeReplica } from './replicas.ts'

export interface PsRow extends Pick<ComposeReplica, 'task' | 'state'> {
  readonly name: string
  readonly stack: string
  /** The name of its service in the Compose file. */
  readonly key: string
  /** Missing for a one-off command. */
  readonly service?: ServiceObject
  /** Missing if there is none, if its node does not respond, or if the user is a viewer. */
  readonly container?: ContainerInspect
  /** Its last report says that it runs, but its node does not confirm that. */
  readonly isUnreachable?: boolean
}

export function toReplicaRow(replica: ComposeReplica): PsRow {
  const { service } = replica
  return { ...replica, name: toContainerName(replica), stack: stackOf(service.Spec.Labels), key: toServiceKey(service) }
}

export function toRunRow(stack: string, task: RunTask): PsRow {
  const state = hasEnded(task) ? 'exited' : toState(task)
  return { task, state, name: nameRun(stack, task), stack, key: task.Run.Service.replace(`${stack}_`, '') }
}

export const PS_COLUMNS = '{{.Name}}\t{{.Image}}\t{{.Command}}\t{{.Service}}\t{{.RunningFor}}\t{{.Status}}\t{{.Ports}}'
const MAX_COMMAND_LENGTH = 20

/** Returns '' for a replica without a container. */
export const containerIdOf = ({ task }: PsRow): string => task.Status.ContainerStatus?.ContainerID ?? ''
export const stateOf = ({ container, state, isUnreachable }: PsRow): string =>
  isUnreachable ? 'unknown' : (container?.State.Status ?? state)
const exitCodeOf = ({ container, task }: PsRow): number =>
  task.Run?.ExitCode ?? (container?.State ?? task.Status.ContainerStatus)?.ExitCode ?? 0
const mountsOf = ({ container }: PsRow): ContainerInspect['Mounts'] => container?.Mounts ?? []

export function createFields(nowMs: number, noTrunc: boolean): Fields<PsRow> {
  return {
    ID: ['CONTAINER ID', (row) => cutId(containerIdOf(row), noTrunc)],
    Name: ['NAME', ({ name }) => name],
    Names: ['NAMES', ({ name }) => name],
    Project: ['PROJECT', ({ stack }) => stack],
    Service: ['SERVICE', ({ key }) => key],
    Image: [
      'IMAGE',
      ({ service, task }) => service?.Spec.Labels?.[IMAGE_LABEL] ?? task.Spec.ContainerSpec?.Image ?? '',
    ],
    Command: ['COMMAND', (row) => formatCommand(row, noTrunc)],
    CreatedAt: ['CREATED AT', ({ task }) => goTime(Date.parse(task.CreatedAt))],
    RunningFor: ['CREATED', ({ task }) => `${formatAge(task.CreatedAt, nowMs)} ago`],
    State: ['STATE', stateOf],
    Status: ['STATUS', (row) => formatStatus(row, nowMs)],
    Health: ['HEALTH', findHealth],
    ExitCode: ['EXIT CODE', (row) => (stateOf(row) === 'exited' ? exitCodeOf(row) : 0)],
    Ports: ['PORTS', (row) => portsText(listPorts(row))],
    Publishers: ['PUBLISHERS', (row) => listPorts(row).map(toPublisher)],
    Mounts: [
      'MOUNTS',
      (row) =>
        mountsOf(row)
          .map(({ Name, Source }) => Name || Source)
          .join(','),
    ],
    LocalVolumes: ['LOCAL VOLUMES', (row) => String(mountsOf(row).filter(({ Driver }) => Driver === 'local').length)],
    Networks: ['NETWORKS', ({ container }) => Object.keys(container?.NetworkSettings.Networks ?? {}).join(',')],
    ...labelFields(({ container }) => container?.Config.Labels),
  }
}

const formatAge = (time: string, nowMs: number): string => humanDuration((nowMs - Date.parse(time)) / 1_000)

function formatCommand({ container }: PsRow, noTrunc: boolean): string {
  const words = container ? [container.Path, ...container.Args] : []
  const command = words.map((word) => (word.includes(' ') ? `'${word}'` : word)).join(' ')
  return JSON.stringify(noTrunc ? command : ellipsis(command, MAX_COMMAND_LENGTH))
}

function findHealth(row: PsRow): string {
  if (stateOf(row) !== 'running') return ''
  return row.container?.State.Health?.Status ?? (row.task.Status.Process?.Phase === 'unhealthy' ? 'unhealthy' : '')
}

function formatStatus(row: PsRow, nowMs: number): string {
  const { Timestamp, Err } = row.task.Status
  const { StartedAt = Timestamp, FinishedAt = Timestamp } = row.container?.State ?? {}
  const uptime = `Up ${formatAge(StartedAt, nowMs)}`
  const lastExit = `(${exitCodeOf(row)}) ${formatAge(FinishedAt, nowMs)} ago`
  const health = findHealth(row).replace('starting', 'health: starting')
  switch (stateOf(row)) {
    case 'unknown':
      return 'Unknown'
    case 'created':
      return Err ? `Created (${Err})` : 'Created'
    case 'running':
      return health === '' ? uptime : `${uptime} (${health})`
    case 'paused':
      return `${uptime} (Paused)`
    case 'restarting':
      return `Restarting ${lastExit}`
    default:
      return `Exited ${lastExit}`
  }
}

/** Lists the ports that the cluster or the replica's node publishes, and the other ports that the image exposes. */
function listPorts(row: PsRow): readonly Port[] {
  if (stateOf(row) !== 'running') return []
  const ofCluster = (row.service?.Endpoint?.Ports ?? []).filter(({ PublishMode }) => PublishMode !== 'host')
  const published = [...ofCluster, ...(row.task.Status.PortStatus?.Ports ?? [])].map((port) => ({
    IP: port.HostIP ?? '0.0.0.0',
    PrivatePort: port.TargetPort ?? 0,
    PublicPort: port.PublishedPort ?? 0,
    Type: port.Protocol ?? 'tcp',
  }))
  const publishedKeys = published.map(({ PrivatePort, Type }) => `${PrivatePort}/${Type}`)
  const otherKeys = Object.keys(row.container?.Config.ExposedPorts ?? {}).filter((key) => !publishedKeys.includes(key))
  const exposed = otherKeys.map((key) => {
    const [port, Type = 'tcp'] = key.split('/')
    return { PrivatePort: Number(port), Type }
  })
  return [...published, ...exposed] as Port[]
}

function toPublisher({ IP = '', PrivatePort, PublicPort = 0, Type }: Port): object {
  return { URL: IP, TargetPort: PrivatePort, PublishedPort: PublicPort, Protocol: Type }
}
