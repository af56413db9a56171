/** The tasks of a service: where they run and why, and how far an update has come. */
import type { Service, Task } from '../../../../src/shared/api-types/swarm.ts'
import { href } from '../../app/router.ts'
import { useNodes, useTasks, useVolumes } from '../../data/cluster.ts'
import { useLive } from '../../data/live.ts'
import { createUsageColumns, useShapes } from '../../plots/sparkline.tsx'
import * as ui from '../../ui/index.ts'
import { useShellStack } from '../../data/user.ts'
import { describeTask, explainPlacement, findShownTasks, isOfCurrentVersion, toSlotName } from './explain.ts'

/** More would push the plots out of sight. */
const FIRST_TASKS = 12

/** Tasks that do not run must not be among the hidden rows. */
function putTroubleFirst(tasks: readonly Task[]): readonly Task[] {
  const rank = ({ Status }: Task): number => Number(Status.State === 'running')
  return tasks.length > FIRST_TASKS ? tasks.toSorted((a, b) => rank(a) - rank(b)) : tasks
}

export function UpdateProgress({ service, tasks }: { readonly service: Service; readonly tasks: readonly Task[] }) {
  const { State: state, StartedAt } = service.UpdateStatus ?? {}
  if (state !== 'updating' && state !== 'rollback_started') return null
  const done = tasks.filter((task) => task.Status.State === 'running' && isOfCurrentVersion(task, service)).length
  const desired = service.ServiceStatus?.DesiredTasks ?? 0
  const back = state === 'updating' && (
    <ui.ActionButton action="rollback" role="deployer">
      Roll back
    </ui.ActionButton>
  )
  return (
    <div role="status">
      <ui.Notice tone="busy" action={back}>
        <p>
          <strong>{state === 'updating' ? 'Updating' : 'Rolling back'}:</strong> {done} of{' '}
          {ui.formatCount(desired, 'task')} replaced.{' '}
          {StartedAt && (
            <>
              It began <ui.Ago at={StartedAt} />.
            </>
          )}
        </p>
        <progress class="service-progress" aria-label="Replaced tasks" value={done} max={desired} />
      </ui.Notice>
    </div>
  )
}

function useMeasures(service: Service): readonly ui.Column<Task>[] {
  const usage = new Map(
    useLive('GET /metrics/current', { query: { tasks: true } }).data?.Tasks.map(({ ID, Used }) => [ID, Used]),
  )
  const shapes = new Map(useShapes({ by: 'task', service: service.ID }).map(({ Name, Values }) => [Name, Values]))
  return createUsageColumns(
    ({ ID }) => usage.get(ID),
    (task) => shapes.get(toSlotName(task, service)),
  )
}

/** The last report of a dead node still says that its tasks run. */
const useIsLost = (task: Task): boolean =>
  useNodes().data?.some(({ ID, Status }) => ID === task.NodeID && Status.State === 'down') === true &&
  !ui.hasEnded(task)

function TaskState({ task, service }: { readonly task: Task; readonly service: Service }) {
  const { tone, text, reason } = describeTask(task, service)
  if (useIsLost(task)) return <ui.State tone="warning">Its node is down</ui.State>
  return (
    <>
      <ui.State tone={tone}>{text}</ui.State>
      {reason && <p class="service-reason muted small">{reason}</p>}
    </>
  )
}

function ShellButton({ task }: { readonly task: Task }) {
  const stack = useShellStack()
  if (useIsLost(task) || task.Status.State !== 'running') return null
  return (
    <ui.ActionButton action="shell" target={task.ID} role="deployer" stack={stack} class="quiet small">
      Shell
    </ui.ActionButton>
  )
}

export function Tasks({ service }: { readonly service: Service }) {
  const hostnames = new Map(useNodes().data?.map((node) => [node.ID, ui.nodeNameOf(node)]))
  const toName = (task: Task): string => (task.Slot ? toSlotName(task, service) : ui.serviceNameOf(service))
  const columns: readonly ui.Column<Task>[] = [
    { title: 'Task', cell: toName },
    { title: 'State', cell: (task) => <TaskState task={task} service={service} /> },
    {
      title: 'Node',
      cell: ({ NodeID }) => NodeID && <a href={href('nodes', NodeID)}>{hostnames.get(NodeID) ?? NodeID}</a>,
    },
    { title: 'Since', wideOnly: true, cell: ({ Status }) => <ui.Ago at={Status.Timestamp} /> },
    ...useMeasures(service),
    { title: '', number: true, wideOnly: true, cell: (task) => <ShellButton task={task} /> },
  ]
  const empty = <ui.Empty title="No task is running">{explainIdle(service)}</ui.Empty>
  return (
    <ui.Section title="Tasks" summary={explainPlacement(service, useVolumes().data ?? [])}>
      <ui.Loaded live={useTasks()}>
        {(tasks) => (
          <ui.Table
            label="Tasks"
            columns={columns}
            rows={putTroubleFirst(findShownTasks(tasks, service))}
            firstRows={FIRST_TASKS}
            rowKey={({ ID }) => ID}
            empty={empty}
          />
        )}
      </ui.Loaded>
    </ui.Section>
  )
}

function explainIdle({ ScalingStatus, ScheduleStatus, Spec }: Service): string {
  if (ScheduleStatus?.NextRun) return `The next run is at ${ui.formatTime(ScheduleStatus.NextRun)}.`
  if (ScalingStatus) return 'The next request starts one.'
  return Spec.Mode?.Replicated ? 'Scale the service to start one.' : 'No node meets the requirements of the service.'
}
