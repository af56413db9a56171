/** Shows what a drain or a failure of a node would do. */
import type { Node } from '../../../../src/shared/api-types/cluster.ts'
import type {
  NodeEvent,
  NodeForecast,
  TaskForecast,
  VolumeForecast,
} from '../../../../src/shared/api-types/forecast.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { href } from '../../app/router.ts'
import { useLive, type Live } from '../../data/live.ts'
import {
  Command,
  formatCount,
  formatList,
  formatSentence,
  Loaded,
  Name,
  nodeNameOf,
  Notice,
  State,
  Table,
  type Column,
  type Tone,
} from '../../ui/index.ts'

/** A forecast reads all tasks on the leader, so events of tasks do not repeat it. */
export const useForecast = ({ ID }: Node, event: NodeEvent): Live<NodeForecast> =>
  useLive('GET /nodes/{id}/forecast', { params: { id: ID }, query: { event }, on: ['node'] })

export const listWaiting = ({ Tasks }: NodeForecast): readonly string[] =>
  Tasks.filter(({ Outcome }) => Outcome === 'waits').map(({ Name }) => Name)

const OUTCOMES = {
  moves: ['ok', 'Moves to'],
  'fails-over': ['ok', 'Fails over to'],
  waits: ['warning', 'Waits'],
  ends: ['idle', 'Ends'],
  stays: ['idle', 'Stays'],
} as const satisfies Record<string, readonly [Tone, string]>

function showOutcome({ Outcome, Node, Reason }: TaskForecast | VolumeForecast) {
  const [tone, verb] = OUTCOMES[Outcome]
  return (
    <>
      <State tone={tone}>{`${verb} ${Node}`}</State>
      {Reason && <p class="muted forecast-reason">{formatSentence(Reason)}</p>}
    </>
  )
}

const TASK_COLUMNS: readonly Column<TaskForecast>[] = [
  { title: 'Task', cell: ({ Name, Service }) => <a href={href('services', Service)}>{Name}</a> },
  { title: 'What would happen', cell: showOutcome },
]

const VOLUME_COLUMNS: readonly Column<VolumeForecast>[] = [
  {
    title: 'Volume',
    cell: ({ Name: name, Size }) => (
      <>
        <Name name={name} /> {Size >= 0 && <span class="muted">{formatBytes(Size)}</span>}
      </>
    ),
  },
  { title: 'What would happen', cell: showOutcome },
]

function summarize(forecast: NodeForecast, event: NodeEvent): string {
  const { Tasks, Volumes } = forecast
  const waiting = listWaiting(forecast)
  if (waiting.length > 0) return `${formatList(waiting)} would be down.`
  const staying = Tasks.filter(({ Outcome }) => Outcome === 'stays').map(({ Name }) => Name)
  if (staying.length > 0) return `Only members of database clusters would wait: ${formatList(staying)}.`
  const moving = Tasks.filter(({ Outcome }) => Outcome === 'moves').length
  const following = Volumes.filter(({ Outcome }) => Outcome !== 'stays').length
  if (moving + following === 0) return 'No task would have to move.'
  const volumes = following === 0 ? '' : `, with ${formatCount(following, 'volume')}`
  return `Everything fits: ${formatCount(moving, 'task')} would ${event === 'drain' ? 'move to' : 'start again on'} other nodes${volumes}.`
}

export function MajorityWarning() {
  return (
    <Notice tone="warning">
      <strong>While this machine is off, the managers have no majority.</strong> Other tasks keep running, but nothing
      can be changed or restarted.
    </Notice>
  )
}

function PauseWarning({ pauses }: { readonly pauses: NodeForecast['Pauses'] }) {
  if (pauses.length === 0) return null
  return (
    <Notice tone="warning">
      <p>
        <strong>{formatCount(pauses.length, 'service')} would pause.</strong>
      </p>
      {pauses.map(({ Service, Effect }) => (
        <p key={Service}>
          {Service} {Effect}.
        </p>
      ))}
    </Notice>
  )
}

export function ForecastView({ forecast, event }: { readonly forecast: NodeForecast; readonly event: NodeEvent }) {
  const { Tasks, Volumes, KeepsMajority } = forecast
  const has = (outcome: VolumeForecast['Outcome']): boolean => Volumes.some(({ Outcome }) => Outcome === outcome)
  const tasks = Tasks.toSorted((a, b) => Number(b.Outcome === 'waits') - Number(a.Outcome === 'waits'))
  return (
    <div class="column forecast">
      <Notice tone={listWaiting(forecast).length === 0 ? 'ok' : 'warning'}>
        <p>
          <strong>{summarize(forecast, event)}</strong>
        </p>
        {forecast.Pauses.length === 0 && <p>No service would pause.</p>}
        {has('moves') && <p>A task keeps running while its volume is copied, and pauses for the last changes.</p>}
        {has('fails-over') && <p>A failover can lose the newest changes of a volume.</p>}
      </Notice>
      <PauseWarning pauses={forecast.Pauses} />
      {!KeepsMajority && <MajorityWarning />}
      {tasks.length > 0 && (
        <Table label={`Tasks after a ${event}`} columns={TASK_COLUMNS} rows={tasks} rowKey={({ Name }) => Name} />
      )}
      {Volumes.length > 0 && (
        <Table label={`Volumes after a ${event}`} columns={VOLUME_COLUMNS} rows={Volumes} rowKey={({ Name }) => Name} />
      )}
    </div>
  )
}

export function WhatIf({ node, event }: { readonly node: Node; readonly event: NodeEvent }) {
  const flags = event === 'drain' ? ['--dry-run'] : ['--dry-run', '--failure']
  return (
    <div class="column">
      <Loaded live={useForecast(node, event)}>
        {(forecast) => <ForecastView forecast={forecast} event={event} />}
      </Loaded>
      <p class="muted">The scheduler has worked this out on a copy of the cluster’s state. Nothing was changed.</p>
      <Command command={['essaim', 'node', 'drain', ...flags, nodeNameOf(node)]} />
    </div>
  )
}
