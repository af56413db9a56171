/** Lists the one-off commands of a stack, and stops them. */
import type { Task, TaskRun } from '../../../../src/shared/api-types/swarm.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { api } from '../../api.ts'
import { useParam } from '../../app/router.ts'
import { useLive } from '../../data/live.ts'
import * as ui from '../../ui/index.ts'

type RunTask = Task & { readonly Run: TaskRun }

function RunState({ task: { Run, Status } }: { readonly task: RunTask }) {
  if (Run.ExitCode === 0) return <ui.State tone="ok">Exited with 0</ui.State>
  if (Run.ExitCode !== undefined)
    return (
      <ui.State tone="warning">{`Exited with ${Run.ExitCode}${Run.EndReason ? `: ${Run.EndReason}` : ''}`}</ui.State>
    )
  if (Run.EndReason !== undefined) return <ui.State tone="busy">{`Stopping: ${Run.EndReason}`}</ui.State>
  return <ui.State tone="busy">{Status.State === 'running' ? 'Running' : 'Starting'}</ui.State>
}

const COLUMNS: readonly ui.Column<RunTask>[] = [
  { title: 'Service', cell: ({ Run }) => Run.Service },
  { title: 'User', wideOnly: true, cell: ({ Run }) => Run.User },
  { title: 'Created', cell: ({ CreatedAt }) => <ui.Ago at={CreatedAt} /> },
  { title: 'State', cell: (task) => <RunState task={task} /> },
  {
    title: '',
    number: true,
    cell: ({ ID, Run }) =>
      Run.ExitCode === undefined &&
      Run.EndReason === undefined && (
        <ui.ActionButton action="stop-run" target={ID} role="deployer" class="small">
          Stop
        </ui.ActionButton>
      ),
  },
]

export function Runs({ stack }: { readonly stack: string }) {
  const [action] = useParam('action')
  const [target] = useParam('target')
  const query = { runs: true, filters: { label: [`${STACK_LABEL}=${stack}`] } }
  const runs = (useLive('GET /tasks', { query, everyMs: 10_000 }).data ?? [])
    .filter((task): task is RunTask => task.Run !== undefined && task.DesiredState !== 'remove')
    .sort((left, right) => Date.parse(right.CreatedAt) - Date.parse(left.CreatedAt))
  const chosen = runs.find(({ ID }) => ID === target)
  if (runs.length === 0) return null
  return (
    <ui.Section title="One-off commands">
      <ui.Table label="One-off commands" columns={COLUMNS} rows={runs} rowKey={({ ID }) => ID} />
      {action === 'stop-run' && chosen && (
        <ui.ActionDialog
          title={`Stop the command in ${chosen.Run.Service}`}
          confirm="Stop"
          command={['essaim', 'stop', chosen.ID]}
          loses="The command does not finish its work."
          run={() => api.call('POST /runs/{id}/stop', { params: { id: chosen.ID }, query: {} })}
        >
          <p>It gets its stop signal, and is killed after ten seconds at most.</p>
        </ui.ActionDialog>
      )}
    </ui.Section>
  )
}
