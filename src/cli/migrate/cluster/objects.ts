/** Reads the new cluster, and creates and removes the objects of a migration there. */
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import type { NetworkResource } from '../../../shared/api-types/networks.ts'
import type { ReleaseFile, ReleaseRequest } from '../../../shared/api-types/releases.ts'
import type { Secret, Service, ServiceSpec, Task } from '../../../shared/api-types/swarm.ts'
import type { SwarmVolume } from '../../../shared/api-types/volumes.ts'
import { EssaimError, failedPrecondition } from '../../../shared/base/errors.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import type { EngineClient } from '../../client.ts'
import { demultiplex } from '../../streams.ts'
import type { NodeObject } from '../../swarm-types.ts'
import { allEnded, isLive, isUp, listTasks, unlessMissing, updateService, waitFor, type Waiting } from '../calls.ts'
import { run, type Helpers } from '../transfer/helpers.ts'
import type { ImageAccess } from '../transfer/images.ts'
import {
  containerOf,
  HELPER_LABEL,
  networksOf,
  withContainer,
  type NewService,
  type OldFile,
  type MigrationPlan,
} from '../model.ts'
import type { Destination } from '../plan/input.ts'
import { toMachine, type DockerSource } from '../docker/source.ts'

export async function listServices(target: EngineClient): Promise<readonly Service[]> {
  return (await target.json<Service[]>('GET', '/services')).filter(
    ({ Spec }) => Spec.Labels?.[HELPER_LABEL] === undefined,
  )
}

async function listFiles(target: EngineClient): Promise<ReadonlyMap<string, string>> {
  const list = async (kind: string) =>
    (await target.json<Secret[]>('GET', `/${kind}s`)).map(({ ID, Spec }) => [`${kind} ${Spec.Name}`, ID] as const)
  return new Map([...(await list('secret')), ...(await list('config'))])
}

export async function readDestination(target: EngineClient): Promise<Destination> {
  const [nodes, services, volumes, networks, files] = await Promise.all([
    target.json<NodeObject[]>('GET', '/nodes'),
    listServices(target),
    target.json<SwarmVolume[]>('GET', '/swarm/volumes'),
    target.json<NetworkResource[]>('GET', '/networks'),
    listFiles(target),
  ])
  const used = services.flatMap(({ Spec }) => networksOf(Spec))
  return {
    nodes: nodes.map(toMachine),
    services,
    volumes,
    networks: networks
      .filter(({ Scope }) => Scope === 'swarm')
      .map(({ Id, Name }) => ({ Name, isUsed: used.includes(Id) })),
    files: [...files.keys()],
  }
}

/** Lets the leader plan all objects as one release, which changes nothing. Returns its refusal, such as a port in use. */
export async function findRefusal(
  target: EngineClient,
  { services, networks, files }: MigrationPlan,
): Promise<string | undefined> {
  const stack = 'essaim-migration'
  const Labels = { [STACK_LABEL]: stack }
  const containers = services.map(({ spec }) => containerOf(spec))
  const toFiles = (kind: OldFile['kind'], names: readonly (string | undefined)[]): readonly ReleaseFile[] =>
    [...new Set(names)].map((Name = '') => ({
      Name,
      Labels,
      Data: 'AA==',
      External: !files.some((each) => each.kind === kind && each.spec.Name === Name),
    }))
  const body: ReleaseRequest = {
    Services: services.map(({ spec }) => ({ Spec: { ...spec, Labels: { ...spec.Labels, ...Labels } } })),
    Networks: networks.map((request) => ({
      Name: String(request['Name']),
      External: false,
      Request: { ...request, Labels },
    })),
    Secrets: toFiles(
      'secret',
      containers.flatMap(({ Secrets }) => (Secrets ?? []).map(({ SecretName }) => SecretName)),
    ),
    Configs: toFiles(
      'config',
      containers.flatMap(({ Configs }) => (Configs ?? []).map(({ ConfigName }) => ConfigName)),
    ),
    Sources: [],
    ResolveImage: 'never',
  }
  try {
    if (services.length > 0) await target.json('POST', `/stacks/${stack}/plan`, { body })
    return undefined
  } catch (error) {
    if (!(error instanceof EssaimError) || error.class === 'unavailable') throw error
    return String(error.facts['reason'] ?? error.message)
  }
}

export async function createSurroundings(target: EngineClient, { networks, nodeLabels }: MigrationPlan): Promise<void> {
  for (const body of networks) await target.json('POST', '/networks/create', { body })
  for (const [id, labels] of nodeLabels) {
    const { Spec, Version } = await target.json<NodeObject>('GET', `/nodes/${id}`)
    const body = { ...Spec, Labels: { ...Spec.Labels, ...labels } }
    await target.json('POST', `/nodes/${id}/update`, { query: { version: Version.Index }, body })
  }
}

/** Docker's API never shows a secret. A task prints it through `exec`, which unlike a log leaves nothing on a disk. */
export async function copyFiles(
  { source, target }: ImageAccess,
  helpers: Helpers,
  files: readonly OldFile[],
  waiting: Waiting,
): Promise<void> {
  const hidden = files.filter(({ kind, spec }) => kind === 'secret' && !spec.Driver?.Name)
  const Secrets = hidden.map(({ id, spec }) => ({
    SecretID: id,
    SecretName: spec.Name,
    File: { Name: id, UID: '0', GID: '0', Mode: 0o400 },
  }))
  const shell = hidden.length > 0 ? await helpers.startOldTask(chooseReader(source), { Secrets }) : undefined
  for (const file of files) {
    const data =
      shell && hidden.includes(file) ? await run(shell, ['cat', `/run/secrets/${file.id}`], waiting) : undefined
    await target.json('POST', `/${file.kind}s/create`, {
      body: { ...file.spec, ...(data && { Data: data.toString('base64') }) },
    })
  }
}

/** Prefers a manager, which has all secrets anyway. */
function chooseReader(source: DockerSource): string {
  const usable = source.nodes.filter(({ id, isActive }) => isActive && source.find(id) !== undefined)
  return (usable.find(({ role }) => role === 'manager') ?? usable[0])?.id ?? source.firstId
}

/** Replaces Docker's ids of secrets and configs. */
export async function withNewIds(
  target: EngineClient,
  services: readonly NewService[],
): Promise<readonly NewService[]> {
  const ids = await listFiles(target)
  return services.map((service) => {
    const { Secrets, Configs } = containerOf(service.spec)
    const spec = withContainer(service.spec, {
      Secrets: (Secrets ?? []).map((each) => ({ ...each, SecretID: ids.get(`secret ${each.SecretName}`) ?? '' })),
      Configs: (Configs ?? []).map((each) => ({ ...each, ConfigID: ids.get(`config ${each.ConfigName}`) ?? '' })),
    })
    return { ...service, spec: { ...spec, Name: service.spec.Name } }
  })
}

/** On a service that still lacks its ports, its routes or a network. */
const CLOSED_LABEL = 'essaim.migration.closed'

/**
 * Returns the service as no client can reach it. Returns undefined if that is not possible, because it uses the network of
 * its node, or only one that others use too.
 */
export function toClosed(service: NewService, { networks }: Destination): NewService | undefined {
  const { spec } = service
  const attached = spec.TaskTemplate?.Networks ?? []
  const Networks = attached.filter(({ Target }) => !networks.some(({ Name, isUsed }) => Name === Target && isUsed))
  if (networksOf(spec).includes('host') || (Networks.length === 0 && attached.length > 0)) return undefined
  const labels = Object.entries(spec.Labels ?? {})
  const plain = labels.filter(([key]) => !/^(traefik|essaim)\./i.test(key))
  if (!spec.EndpointSpec?.Ports?.length && plain.length === labels.length && Networks.length === attached.length)
    return service
  const Labels = { ...Object.fromEntries(plain), [CLOSED_LABEL]: '' }
  const closed = {
    Labels,
    TaskTemplate: { ...spec.TaskTemplate, Networks },
    EndpointSpec: { ...spec.EndpointSpec, Ports: [] },
  }
  return { ...service, spec: { ...spec, ...closed } }
}

/** Creates the services that are missing, and opens those that are closed. */
export async function writeServices({ target, loginOf }: ImageAccess, services: readonly NewService[]): Promise<void> {
  const existing = await listServices(target)
  const write = async (spec: ServiceSpec): Promise<void> => {
    const current = existing.find(({ Spec }) => Spec.Name === spec.Name)
    const headers = loginOf(containerOf(spec).Image ?? '')
    if (current === undefined) await target.json('POST', '/services/create', { body: spec, headers })
    else if (current.Spec.Labels?.[CLOSED_LABEL] !== undefined) await updateService(target, current.ID, spec)
  }
  await allEnded(services.map(({ spec }) => write(spec)))
}

/** Applications often end a few times while their database starts. */
const MAX_FAILURES = 4

/**
 * Waits until the same tasks of all services have run for `stableMs`. Returns the time since which they do.
 *
 * @throws failed-precondition `migrate-unhealthy`; deadline-exceeded `migrate-timeout`
 */
export async function awaitHealth(
  target: EngineClient,
  services: readonly NewService[],
  stableMs: number,
  waiting: Waiting,
): Promise<number> {
  let seen = { ids: '', sinceMs: 0 }
  let earlier: ReadonlySet<string> | undefined
  await waitFor(waiting, async () => {
    const all = (await listServices(target)).filter(({ Spec }) => services.some(({ spec }) => spec.Name === Spec.Name))
    const tasks = await listTasks(
      target,
      all.map(({ ID }) => ID),
    )
    earlier ??= new Set(tasks.filter((task) => task.Status.Err && !isLive(task)).map(({ ID }) => ID))
    const obstacles = services.map((service) => {
      const current = all.find(({ Spec }) => Spec.Name === service.spec.Name)
      return judge(
        service,
        current,
        tasks.filter(({ ID, ServiceID }) => ServiceID === current?.ID && !earlier?.has(ID)),
      )
    })
    const failed = obstacles.find((each) => each?.isFinal)
    if (failed) throw failedPrecondition('migrate-unhealthy', failed.text + (await readLastLines(target, failed.task)))
    const obstacle = obstacles.find(Boolean)?.text
    const awaited = all.filter(({ Spec }) =>
      services.some(({ spec, running }) => spec.Name === Spec.Name && running > 0),
    )
    const up = tasks.filter((task) => isUp(task) && awaited.some(({ ID }) => ID === task.ServiceID))
    const ids =
      obstacle ??
      up
        .map(({ ID }) => ID)
        .sort()
        .join()
    if (ids !== seen.ids || seen.sinceMs === 0) seen = { ids, sinceMs: waiting.now() }
    const updating = awaited.find(({ UpdateStatus }) => UpdateStatus?.State === 'updating')
    return (
      obstacle ??
      (updating || waiting.now() - seen.sinceMs < stableMs ? 'the new tasks are still being replaced' : undefined)
    )
  })
  return seen.sinceMs
}

interface Obstacle {
  readonly text: string
  readonly isFinal?: boolean
  /** Its log has the details. */
  readonly task?: Task | undefined
}

/** Going back removes the task. */
async function readLastLines(target: EngineClient, task: Task | undefined): Promise<string> {
  if (task === undefined) return ''
  const query = { stdout: true, stderr: true, tail: 10 }
  const log = await target
    .raw('GET', `/tasks/${task.ID}/logs`, { query, signal: AbortSignal.timeout(5_000) })
    .then(buffer)
    .catch(() => undefined)
  if (log === undefined || task.Spec.ContainerSpec?.TTY) return `\n${log?.toString() ?? ''}`.trimEnd()
  let text = '\n'
  for await (const { data } of demultiplex(Readable.from([log]))) text += data.toString()
  return text.trimEnd()
}

function judge(
  { spec, running, nodes }: NewService,
  current: Service | undefined,
  tasks: readonly Task[],
): Obstacle | undefined {
  const fail = (why: string, task?: Task): Obstacle => ({ text: `${spec.Name} ${why}`, isFinal: true, task })
  if (current === undefined) return fail('has been removed')
  if (running === 0) return undefined
  const newest = tasks.toSorted((a, b) => (a.CreatedAt < b.CreatedAt ? 1 : -1))
  const culprit = newest.find(({ Status }) => Status.Err)
  const error = culprit?.Status.Err
  const failures = Map.groupBy(
    tasks.filter(({ Status }) => /^(failed|rejected)$/.test(Status.State)),
    (task) => task.Slot ?? task.NodeID,
  )
  const limit = spec.TaskTemplate?.RestartPolicy?.Condition === 'none' ? 1 : MAX_FAILURES
  const isBroken = /^(paused|rollback)/.test(current.UpdateStatus?.State ?? '')
  if (isBroken || [...failures.values()].some(({ length }) => length >= limit))
    return fail(`fails in the new cluster: ${error ?? current.UpdateStatus?.Message}`, culprit)
  const up = tasks.filter(isUp)
  if (nodes.length > 0 && !spec.Mode?.Global && up.some(({ NodeID = '' }) => !nodes.includes(NodeID)))
    return fail('has started on a node without its data')
  return up.length >= running
    ? undefined
    : { text: `${spec.Name} has ${up.length} of ${running} healthy tasks${error ? `: ${error}` : ''}` }
}

/** Removes the services, and waits until their tasks have stopped. */
export async function removeServices(target: EngineClient, ids: readonly string[], waiting: Waiting): Promise<void> {
  await allEnded(ids.map((id) => target.json('DELETE', `/services/${id}`).catch(unlessMissing)))
  await waitFor(waiting, async () => {
    const task = (await listTasks(target, ids)).find(isLive)
    return (
      task && `the new task ${task.ID} may still run; if its node ${task.NodeID} is gone for good, remove that node`
    )
  })
}
