/** Follows `essaim node drain` until the node may be switched off, and its services run elsewhere. */
import type { SwarmVolume } from '../shared/api-types/volumes.ts'
import { failedPrecondition } from '../shared/base/errors.ts'
import { parseTaskError } from '../shared/causes/json.ts'
import type { Cli } from './command.ts'
import { addToResult } from './json-result.ts'
import { formatDependents, listDependents } from './node-forecast.ts'
import { awaitResumption, listServingTasks, toNotServing, toServiceName } from './service/resumption.ts'
import type { NodeObject, ServiceObject, TaskObject } from './swarm-types.ts'
import { awaitDrain } from './swarm-volumes.ts'

const NO_MAJORITY =
  'While it is off, the swarm has no leader: tasks keep running, but nothing can be changed, and no task is replaced.'

/**
 * @param start sets the node's availability
 * @throws failed-precondition `drain-ended`, `node-down`, `not-serving`, `volumes-stay`
 */
export async function drainNode(cli: Cli, node: NodeObject, start: () => Promise<void>): Promise<void> {
  const { ID, Description } = node
  const name = Description.Hostname
  const tasks = await listTasks(cli, { node: [ID] })
  const serving = await listServingTasks(cli)
  await start()
  const staying = await awaitDrain(cli, ID, () => requireDraining(cli, node))
  const StayingVolumes = staying.map((volume) => ({ Name: volume.Name, Reason: explainStay(volume) }))
  for (const { Name, Reason } of StayingVolumes) cli.stdout.write(`volume ${Name} stays: ${Reason}\n`)
  const Dependents = await listDependents(cli, ID)
  cli.stdout.write(formatDependents(name, Dependents))

  const waiting = [...new Set(staying.filter(({ MustMove }) => MustMove).flatMap(({ Users }) => Users))]
  const stopped = new Set(serving.filter(({ NodeID }) => NodeID === ID).map(({ ServiceID }) => ServiceID))
  const hasLeft = (service: ServiceObject): boolean =>
    stopped.has(service.ID) && !waiting.map(toServiceName).includes(service.Spec.Name)
  const failing = (await awaitResumption(cli, serving, hasLeft)).filter(({ kind }) => kind !== 'unplaced')
  const KeepsMajority = await keepsMajority(cli, ID)
  addToResult(cli, { Drained: { NodeID: ID, StayingVolumes, Dependents, KeepsMajority } })
  if (failing.length > 0) throw toNotServing(`node ${name} is drained`, failing)
  if (waiting.length === 0) waiting.push(...(await listHomeless(cli, tasks)))
  if (waiting.length > 0)
    throw failedPrecondition(
      'volumes-stay',
      `node ${name} runs no tasks and may be switched off, but these wait until it is active again: ${waiting.join(', ')}`,
    )
  const subject = Dependents.length === 0 ? 'Node' : 'When you have dealt with that, node'
  cli.stdout.write(`${subject} ${name} may be switched off.${KeepsMajority ? '' : ` ${NO_MAJORITY}`}\n`)
}

const explainStay = ({ Unmovable, Users }: SwarmVolume): string =>
  Unmovable || (Users.length === 0 ? 'no service uses it' : `it belongs to ${Users.join(', ')} on this node`)

async function requireDraining(cli: Cli, { ID: id, Description: { Hostname: name } }: NodeObject): Promise<void> {
  const { Spec, Status } = await cli.client().call('GET /nodes/{id}', { params: { id } })
  if (Spec.Availability !== 'drain') throw failedPrecondition('drain-ended', `node ${name} is no longer drained`)
  if (Status.State === 'down') throw failedPrecondition('node-down', `node ${name} is down, so nothing can leave it`)
}

const listTasks = (cli: Cli, filters: Readonly<Record<string, readonly string[]>>): Promise<TaskObject[]> =>
  cli.client().call('GET /tasks', { query: { filters } })

/** Returns the names of the tasks' services that are down because no node takes them, each with the reason. */
async function listHomeless(cli: Cli, tasks: readonly TaskObject[]): Promise<readonly string[]> {
  const activeTasks = await listTasks(cli, { 'desired-state': ['ready', 'running'] })
  const services = await cli.client().call('GET /services')
  const isRefused = ({ Status }: TaskObject): boolean => parseTaskError(Status)?.cause.code === 'no-suitable-node'
  return services.flatMap(({ ID, Spec }) => {
    const own = activeTasks.filter(({ ServiceID }) => ServiceID === ID)
    // A global service gets no task that could be refused.
    const isDown = own.every(isRefused) && (own.length > 0 || Spec.Mode?.Global !== undefined)
    const wasHere = tasks.some(({ ServiceID }) => ServiceID === ID)
    return isDown && wasHere ? `${Spec.Name} (${own[0]?.Status.Err ?? 'no other node meets its constraints'})` : []
  })
}

/** Returns whether the other managers have a majority without this node. */
async function keepsMajority(cli: Cli, nodeId: string): Promise<boolean> {
  const managers = (await cli.client().call('GET /nodes')).filter(({ ManagerStatus }) => ManagerStatus)
  const others = managers.filter(
    ({ ID, ManagerStatus }) => ID !== nodeId && ManagerStatus?.Reachability === 'reachable',
  )
  return others.length * 2 > managers.length
}
