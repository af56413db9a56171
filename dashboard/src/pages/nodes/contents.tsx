/** The tasks and volumes that are on a node. */
import type { Node } from '../../../../src/shared/api-types/cluster.ts'
import type { TaskUsage } from '../../../../src/shared/api-types/metrics.ts'
import type { Task } from '../../../../src/shared/api-types/swarm.ts'
import type { SwarmVolume } from '../../../../src/shared/api-types/volumes.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { href } from '../../app/router.ts'
import { useServices, useStatus, useTasks, useVolumes } from '../../data/cluster.ts'
import { useLive } from '../../data/live.ts'
import { useVisibleOnly } from '../../data/user.ts'
import {
  Ago,
  compareNames,
  DrainWaits,
  Empty,
  formatCores,
  formatCount,
  formatList,
  formatSentence,
  hasEnded,
  Loaded,
  Name,
  Notice,
  Section,
  serviceNameOf,
  State,
  Table,
  type Column,
} from '../../ui/index.ts'
import { Users } from '../volumes/users.tsx'
import { MajorityWarning, useForecast } from './forecast.tsx'

interface Row {
  readonly name: string
  readonly service: string
  readonly task: Task
  readonly isNodeDown: boolean
  readonly usage: TaskUsage | undefined
}

const formatKnown = (amount: number | undefined, format: (amount: number) => string): string =>
  amount === undefined ? '–' : format(amount)

function showState({ task: { Status, DesiredState, Stopped }, isNodeDown }: Row) {
  // The last report of a node that is down says nothing about the present.
  if (isNodeDown) return <State tone="warning">Unknown</State>
  if (Stopped === true) return <State tone="idle">Stopped</State>
  if (DesiredState === 'shutdown' || DesiredState === 'remove') return <State tone="busy">Stopping</State>
  return Status.State === 'running' ? <State tone="ok">Running</State> : <State tone="busy">Starting</State>
}

const TASK_COLUMNS: readonly Column<Row>[] = [
  {
    title: 'Task',
    sortBy: ({ name }) => name,
    cell: ({ name, service }) => <Name name={name} url={href('services', service)} />,
  },
  { title: 'State', cell: showState },
  { title: 'Last change', wideOnly: true, cell: ({ task }) => <Ago at={task.Status.Timestamp} /> },
  {
    title: 'CPU',
    number: true,
    wideOnly: true,
    sortBy: ({ usage }) => usage?.Used.Cpu ?? 0,
    cell: ({ usage }) => formatKnown(usage?.Used.Cpu, formatCores),
  },
  {
    title: 'Memory',
    number: true,
    sortBy: ({ usage }) => usage?.Used.Memory ?? 0,
    cell: ({ usage }) => formatKnown(usage?.Used.Memory, formatBytes),
  },
  {
    title: 'Reserved memory',
    number: true,
    wideOnly: true,
    cell: ({ usage }) => formatKnown(usage?.Reserved.Memory || undefined, formatBytes),
  },
]

const VOLUME_COLUMNS: readonly Column<SwarmVolume>[] = [
  { title: 'Volume', cell: (row) => <Name name={row.Name} url={href('volumes', row.ID)} /> },
  { title: 'Used by', cell: (volume) => <Users volume={volume} /> },
  {
    title: 'State',
    wideOnly: true,
    cell: ({ Status, InUse }) => formatSentence(Status) || (InUse ? 'In use' : 'Unused'),
  },
  { title: 'Size', number: true, cell: ({ Size }) => (Size < 0 ? '–' : formatBytes(Size)) },
]

const listLiving = (tasks: readonly Task[], node: Node): readonly Task[] =>
  tasks.filter((task) => task.NodeID === node.ID && task.ServiceID && !hasEnded(task))

export function NodeTasks({ node }: { readonly node: Node }) {
  const tasks = useTasks()
  const names = new Map(useServices().data?.map((service) => [service.ID, serviceNameOf(service)]))
  const usage = new Map(
    useLive('GET /metrics/current', { query: { tasks: true } }).data?.Tasks.map((each) => [each.ID, each]),
  )
  const volumes = useVolumes().data?.filter(({ NodeID }) => NodeID === node.ID) ?? []
  const toRow = (task: Task): Row => {
    const service = names.get(task.ServiceID ?? '') ?? task.ServiceID ?? ''
    return {
      task,
      isNodeDown: node.Status.State === 'down',
      service,
      name: task.Slot ? `${service}.${task.Slot}` : service,
      usage: usage.get(task.ID),
    }
  }
  const toRows = (all: readonly Task[]) =>
    listLiving(all, node)
      .map(toRow)
      .sort((a, b) => compareNames(a.name, b.name))
  const empty = (
    <Empty title={`No tasks${useVisibleOnly()} run here`}>
      An active node gets tasks when services start, grow or are updated.
    </Empty>
  )
  return (
    <>
      <Section title="Tasks">
        <Loaded live={tasks}>
          {(all) => (
            <Table
              label="Tasks"
              columns={TASK_COLUMNS}
              rows={toRows(all)}
              rowKey={({ task }) => task.ID}
              empty={empty}
            />
          )}
        </Loaded>
      </Section>
      {volumes.length > 0 && (
        <Section title="Volumes">
          <Table label="Volumes" columns={VOLUME_COLUMNS} rows={volumes} rowKey={({ ID }) => ID} />
        </Section>
      )}
    </>
  )
}

/** Returns true if the service had a task on the node, and none of its replacements runs. */
function isDownSinceLeaving(tasks: readonly Task[], serviceId: string, node: Node): boolean {
  const own = tasks.filter(({ ServiceID, JobIteration }) => ServiceID === serviceId && JobIteration === undefined)
  const active = own.filter(({ DesiredState }) => DesiredState === 'running' || DesiredState === 'ready')
  const isDown = active.length > 0 && active.every(({ Status }) => Status.State !== 'running')
  return isDown && own.some(({ NodeID }) => NodeID === node.ID)
}

/** Says whether a drained node may be switched off. It needs a user who sees all stacks. */
export function DrainProgress({ node }: { readonly node: Node }) {
  const tasks = useTasks().data
  const volumes = useVolumes().data?.filter(({ NodeID }) => NodeID === node.ID)
  const forecast = useForecast(node, 'drain').data
  const dependents = useLive('GET /nodes/{id}/dependents', { params: { id: node.ID }, everyMs: 30_000 }).data
  const services = useServices().data ?? []
  const drain = useStatus().data?.Drains?.find(({ NodeID }) => NodeID === node.ID)
  if (!tasks || !volumes || !forecast || !dependents) return null
  const left = listLiving(tasks, node).length
  const leaving = volumes.filter(({ MustMove, Unmovable, Operation }) => Operation !== null || (MustMove && !Unmovable))
  const stuck = volumes.filter(({ Unmovable }) => Unmovable !== '')
  const isDone = left === 0 && leaving.length === 0
  const down = services
    .filter(({ ID }) => isDone && isDownSinceLeaving(tasks, ID, node))
    .map(({ Spec }) => Spec.Name ?? '')
  const summary = `The drain is complete. The machine may be switched off${dependents.length > 0 ? ' when you have dealt with this:' : '.'}`
  return (
    <div role="status" class="column">
      <Notice tone={stuck.length + dependents.length + down.length > 0 ? 'warning' : isDone ? 'ok' : 'busy'}>
        <p>
          <strong>
            {isDone
              ? down.length > 0
                ? `The node is empty, but these do not run again yet: ${formatList(down)}.`
                : summary
              : `Do not switch it off yet: ${formatCount(left, 'task')} and ${formatCount(leaving.length, 'volume')} are still leaving.`}
          </strong>
        </p>
        {!isDone && <DrainWaits drain={drain} />}
        {dependents.map(({ Kind, Text }) => (
          <p key={Kind}>{formatSentence(Text)}</p>
        ))}
        {[...leaving, ...stuck].map((volume) => (
          <p key={volume.ID}>
            Volume {volume.Name}: {volume.Status || 'its move is starting'}.{' '}
            {volume.Unmovable && `Down until the node is active again: ${formatList(volume.Users)}.`}
          </p>
        ))}
      </Notice>
      {!forecast.KeepsMajority && <MajorityWarning />}
    </div>
  )
}
