/** Reads the new cluster, and creates the networks, secrets and configs of a migration there. */
import type { NetworkResource } from '../../../shared/api-types/networks.ts'
import type { ReleaseFile, ReleaseRequest } from '../../../shared/api-types/releases.ts'
import type { Secret, Service } from '../../../shared/api-types/swarm.ts'
import { EssaimError } from '../../../shared/base/errors.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { HOST_DIRECTORIES_LABEL } from '../../../shared/volumes/host-directories.ts'
import type { EngineClient } from '../../client.ts'
import type { NodeObject } from '../../swarm-types.ts'
import { type Waiting } from '../calls.ts'
import { type Helpers } from '../transfer/helpers.ts'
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
import { run } from '../transfer/shell.ts'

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
    target.call('GET /swarm/volumes'),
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
      .map(({ Id, Name, Internal }) => ({ Name, isUsed: used.includes(Id), isInternal: Internal })),
    files: [...files.keys()],
  }
}

/**
 * Lets the leader plan all objects as one release, which changes nothing. Returns its refusal, such as a port in use.
 */
export async function findRefusal(
  target: EngineClient,
  { services, networks, files }: MigrationPlan,
): Promise<string | undefined> {
  const stack = 'essaim-migration'
  const Labels = { [STACK_LABEL]: stack }
  // The migration has its own checks of host directories, and has not copied them yet.
  const serviceLabels = { ...Labels, [HOST_DIRECTORIES_LABEL]: 'shared' }
  const containers = services.map(({ spec }) => containerOf(spec))
  const toFiles = (kind: OldFile['kind'], names: readonly (string | undefined)[]): readonly ReleaseFile[] =>
    [...new Set(names)].map((Name = '') => ({
      Name,
      Labels,
      Data: 'AA==',
      External: !files.some((each) => each.kind === kind && each.spec.Name === Name),
    }))
  const body: ReleaseRequest = {
    Services: services.map(({ spec }) => ({ Spec: { ...spec, Labels: { ...spec.Labels, ...serviceLabels } } })),
    Networks: networks.map((request) => ({
      Name: request.Name ?? '',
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
    if (services.length > 0) await target.call('POST /stacks/{name}/plan', { params: { name: stack }, body })
    return undefined
  } catch (error) {
    if (!(error instanceof EssaimError) || error.class === 'unavailable') throw error
    return String(error.facts['reason'] ?? error.message)
  }
}

export async function createReviewContext(
  target: EngineClient,
  { networks, nodeLabels }: MigrationPlan,
): Promise<void> {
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
