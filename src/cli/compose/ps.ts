/** `essaim compose ps`. */
import pLimit from 'p-limit'
import { invalidArgument, messageOf } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec, OptionValues } from '../command.ts'
import { renderListing } from '../output/listing.ts'
import { toLines } from '../output/releases.ts'
import { toOutputText } from '../output/terminal-text.ts'
import { compareNames } from '../output/name-order.ts'
import { LIST_FORMAT } from '../shared-options.ts'
import { listRuns } from '../stack/run-tasks.ts'
import { listServiceKeys } from './files.ts'
import { findServices, openProject, toServiceName, type OpenedProject } from './project.ts'
import { containerIdOf, createFields, PS_COLUMNS, stateOf, toReplicaRow, toRunRow, type PsRow } from './ps-rows.ts'
import { listReplicas, MAX_CONCURRENT_CALLS, readStates } from './replicas.ts'

const ACTIVE_STATES = ['paused', 'restarting', 'running', 'unknown']
const STATES = [...ACTIVE_STATES, 'created', 'dead', 'exited', 'removing']
/** After this time, the state of a container counts as unknown. */
const INSPECT_TIMEOUT_MS = 10_000

export const ps: CommandSpec = {
  name: 'ps',
  arguments: '[service...]',
  help: 'List the containers on all nodes',
  options: [
    { flags: '-a, --all', help: 'Also show stopped containers, those of "run", and replicas that wait for one' },
    { flags: '--filter <string>', help: 'Filter by state, as in status=running' },
    LIST_FORMAT,
    { flags: '--no-trunc', help: 'Do not truncate output' },
    { flags: '--orphans', bool: true, default: true, help: 'Include services that are not in the Compose file' },
    { flags: '-q, --quiet', help: 'Only display container IDs' },
    { flags: '--services', help: 'Only display the names of services' },
    { flags: '--status <state>', list: true, choices: STATES, help: `Filter by state (${STATES.join(', ')})` },
  ],
  async run(cli, names, options) {
    const states = parseStates(options)
    const project = await openProject(cli, options, 'use')
    const listed = await listRows(cli, project, names, options)
    const rows = await pLimit(MAX_CONCURRENT_CALLS).map(listed, (row) => inspect(cli, row))
    const shown = rows.filter((row) => states.includes(stateOf(row)))
    cli.stdout.write(toOutputText(cli.stdout, formatRows(shown, options, cli.now())))
    return 0
  },
}

function parseStates({ all, filter, status = [] }: OptionValues): readonly string[] {
  const states = [...(status as readonly string[])]
  if (typeof filter === 'string') {
    const [key, state = ''] = filter.split('=')
    if (key !== 'status') throw invalidArgument('flag', `unknown filter "${filter}": use status=STATE`)
    states.push(state)
  }
  const unknown = states.find((state) => !STATES.includes(state))
  if (unknown !== undefined) throw invalidArgument('flag', `unknown status "${unknown}": use ${STATES.join(', ')}`)
  if (states.length > 0) return states
  return all === true ? STATES : ACTIVE_STATES
}

async function listRows(
  cli: Cli,
  project: OpenedProject,
  names: readonly string[],
  options: OptionValues,
): Promise<readonly PsRow[]> {
  const [replicas, runs] = await Promise.all([
    listReplicaRows(cli, project, names),
    options['all'] === true ? listRunRows(cli, project, names) : [],
  ])
  const declared = options['orphans'] === false ? listServiceKeys(project.source) : undefined
  const rows = [...replicas, ...runs].filter(({ key }) => declared?.includes(key) ?? true)
  return rows.sort((a, b) => compareNames(a.name, b.name))
}

async function listReplicaRows(cli: Cli, project: OpenedProject, names: readonly string[]): Promise<readonly PsRow[]> {
  const services = findServices(project, names)
  if (services.length === 0) return []
  const [replicas, states] = await Promise.all([listReplicas(cli, services), readStates(cli, project.stack)])
  // After `down`, Compose has no containers. Those of a stack only wait for the next release to discard them.
  const down = states.filter(({ IsDown, State }) => IsDown && State === 'stopped').map(({ Name }) => Name)
  return replicas.filter(({ service }) => !down.includes(service.Spec.Name)).map(toReplicaRow)
}

async function listRunRows(cli: Cli, project: OpenedProject, names: readonly string[]): Promise<readonly PsRow[]> {
  const selected = names.map((name) => toServiceName(project, name))
  const runs = await listRuns(cli, project.stack)
  return runs
    .filter(({ Run }) => names.length === 0 || selected.includes(Run.Service))
    .map((run) => toRunRow(project.stack, run))
}

async function inspect(cli: Cli, row: PsRow): Promise<PsRow> {
  if (containerIdOf(row) === '') return row
  const signal = AbortSignal.any([cli.signal, AbortSignal.timeout(INSPECT_TIMEOUT_MS)])
  try {
    const container = await cli.client().call('GET /containers/{id}/json', { params: { id: toReference(row) }, signal })
    // A viewer gets only a summary, which says less than the task.
    return Object.hasOwn(container, 'Path') ? { ...row, container } : row
  } catch (error) {
    cli.signal.throwIfAborted()
    // The container of an ended task may have been pruned.
    if (!ACTIVE_STATES.includes(row.state)) return row
    const reason = signal.aborted ? 'its node does not respond' : messageOf(error)
    cli.stderr.write(toLines([`WARNING: the state of ${row.name} is unknown: ${reason}`]))
    return { ...row, isUnreachable: true }
  }
}

/** Prefers the container's name. For the id of a task, the manager would also fetch the task. */
function toReference({ service, task: { ID, Name, Slot } }: PsRow): string {
  return service?.Spec.Mode?.Replicated && Slot && !Name ? `${service.Spec.Name}.${Slot}.${ID}` : ID
}

function formatRows(rows: readonly PsRow[], options: OptionValues, nowMs: number): string {
  if (options['quiet'] === true) return toLines(rows.map(containerIdOf).filter((id) => id !== ''))
  if (options['services'] === true) return toLines([...new Set(rows.map(({ key }) => key))])
  const fields = createFields(nowMs, options['trunc'] === false)
  return renderListing(rows, { fields, columns: PS_COLUMNS, format: options['format'] as string | undefined })
}
