/** Stops services in Docker so that they stay stopped, and starts them again as they were. Removes nothing. */
import type { Service, ServiceSpec } from '../../../shared/api-types/swarm.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import { allEnded, isLive, isUp, listTasks, unlessMissing, updateService, waitFor, type Waiting } from '../calls.ts'
import { belongsTo, mountsOf, withConstraints, type DataItem, type Original } from '../model.ts'
import { dependenciesOf, toStartOrder } from '../plan/order.ts'
import { writesTo } from '../plan/paths.ts'
import { awaitHealthCheck, startOldContainer, watchOldContainers } from './restarting.ts'
import type { DockerSource } from './source.ts'
import { listRunning, takeSurvey } from './survey.ts'

/** No node meets it. Unlike scaling, it works for global services, and keeps the containers with their logs. */
const STOPPED = 'node.id == moved-to-essaim'
/** A rolling update would wait for the first new task, and leave the other old ones running. */
const UPDATE_ALL_TASKS = { Parallelism: 0, Order: 'stop-first', FailureAction: 'continue', MaxFailureRatio: 1 }

const ofSwarm = (originals: readonly Original[]) => originals.filter((each) => each.kind === 'swarm')
const containersOf = (originals: readonly Original[]) =>
  originals.flatMap((each) => (each.kind === 'compose' ? each.containers : []))

/** Stops the services at the same time, and waits for their end. @throws deadline-exceeded `migrate-timeout` */
export async function stopOld(source: DockerSource, originals: readonly Original[], waiting: Waiting): Promise<void> {
  const { first } = source
  await allEnded([
    // A service keeps its ports even without tasks, and Essaim may need them on the same machine.
    ...ofSwarm(originals).map(({ id, spec }) =>
      updateService(first, id, {
        ...withConstraints(spec, [STOPPED]),
        UpdateConfig: UPDATE_ALL_TASKS,
        EndpointSpec: { ...spec.EndpointSpec, Ports: [] },
      }),
    ),
    ...containersOf(originals).map(async ({ id }) => {
      // With `restart: always`, a stopped container would start again with dockerd.
      await first.json('POST', `/containers/${id}/update`, { body: { RestartPolicy: { Name: 'no' } } })
      await first.json('POST', `/containers/${id}/stop`)
    }),
  ])
  await waitFor(waiting, () => findRunning(source, originals, []))
}

/** Returns what still runs of these services, or writes to their data. */
export async function findRunning(
  source: DockerSource,
  originals: readonly Original[],
  data: readonly DataItem[],
): Promise<string | undefined> {
  const ids = ofSwarm(originals).map(({ id }) => id)
  // The engines know better than the manager, which gives up on a node that it cannot reach.
  const nodes = [...new Set([...originals.flatMap((each) => each.nodes), ...data.map(({ from }) => from)])]
  const [tasks, found] = await Promise.all([
    ids.length > 0 ? listTasks(source.first, ids) : [],
    Promise.all(nodes.map(async (node) => ({ node, running: await listRunning(source.engine(node)) }))),
  ])
  for (const { node, running } of found) {
    const container = running.find(
      (each) =>
        originals.some((original) => belongsTo(original, each)) ||
        data.some((item) => item.from === node && writesTo(each, item)),
    )
    if (container) return `the container ${container.Names[0]?.slice(1)} runs on ${source.hostname(node)}`
  }
  const task = tasks.find(isLive)
  return task && `Docker's task ${task.ID} is ${task.Status.State} on ${source.hostname(task.NodeID ?? '')}`
}

/** Returns those that run, even if a deployment has replaced them with others of the same name. */
export async function listRestarted(
  source: DockerSource,
  originals: readonly Original[],
): Promise<readonly Original[]> {
  const { services } = await takeSurvey(source)
  return originals.filter(({ name }) => services.some(({ original }) => original.name === name && original.running > 0))
}

/** @throws failed-precondition `migrate-removed` if Docker no longer has a service, a container or a volume */
export async function requireOld(
  source: DockerSource,
  originals: readonly Original[],
  data: readonly DataItem[],
): Promise<void> {
  const objects = [
    ...ofSwarm(originals).map(({ id, name }) => [source.first, `/services/${id}`, `the service ${name}`] as const),
    ...containersOf(originals).map(
      ({ id }) => [source.first, `/containers/${id}/json`, `the container ${id.slice(0, 12)}`] as const,
    ),
    ...data
      .filter(({ kind }) => kind === 'volume')
      .map(({ from, source: name }) => [source.engine(from), `/volumes/${name}`, `the volume ${name}`] as const),
  ]
  for (const [client, path, what] of objects)
    if ((await client.json('GET', path).catch(unlessMissing)) === undefined)
      throw failedPrecondition('migrate-removed', `cannot roll back, because Docker no longer has ${what}`)
}

/**
 * Starts the services in the order of their dependencies. Returns a sentence for each container that does not keep
 * running.
 *
 * @throws deadline-exceeded `migrate-timeout`
 */
export async function startOld(
  source: DockerSource,
  originals: readonly Original[],
  waiting: Waiting,
): Promise<readonly string[]> {
  const { first } = source
  const awaited = originals.flatMap(dependenciesOf).filter(({ mustBeHealthy }) => mustBeHealthy)
  for (const group of toStartOrder(originals)) {
    await allEnded([
      ...ofSwarm(group).map((original) => startService(source, original, waiting)),
      ...containersOf(group).map((container) => startOldContainer(first, container)),
    ])
    const dependencies = group.filter(({ name }) => awaited.some((each) => each.name === name))
    for (const { id } of containersOf(dependencies)) await awaitHealthCheck(first, id, waiting)
  }
  // A service that kept failing before the move is not expected to do better now.
  const expected = containersOf(originals.filter(({ running }) => running > 0)).filter(({ ran }) => ran)
  return watchOldContainers(first, expected, waiting)
}

async function startService(
  source: DockerSource,
  original: Original & { kind: 'swarm' },
  waiting: Waiting,
): Promise<void> {
  const { id, name, spec, nodes, running } = original
  const current = await source.first.json<Service>('GET', `/services/${id}`).catch(unlessMissing)
  // It was never stopped, or somebody has deployed it again.
  if (current === undefined || !isChangedByUs(current.Spec)) return
  // Swarm would start a task on any node, with whatever that has in a volume of this name.
  const others =
    mountsOf(spec).length > 0 && nodes.length > 0 ? source.nodes.filter((node) => !nodes.includes(node.id)) : []
  const pinned = withConstraints(
    spec,
    others.map((node) => `node.id != ${node.id}`),
  )
  await updateService(source.first, id, { ...pinned, UpdateConfig: UPDATE_ALL_TASKS })
  await waitFor(waiting, async () => {
    const tasks = await listTasks(source.first, [id])
    const error = tasks.map(({ Status }) => Status.Err).findLast(Boolean) ?? 'its tasks are starting'
    return tasks.filter(isUp).length >= running ? undefined : `${name} does not start again in Docker: ${error}`
  })
  // Tasks that still meet the constraints keep running.
  await updateService(source.first, id, spec)
}

const isChangedByUs = ({ UpdateConfig: update }: ServiceSpec): boolean =>
  update?.Parallelism === UPDATE_ALL_TASKS.Parallelism && update.MaxFailureRatio === UPDATE_ALL_TASKS.MaxFailureRatio
