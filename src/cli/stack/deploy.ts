/** Deploys a stack: networks first, then secrets and configs, then the services in the order of their dependencies. */
import { EssaimError, invalidArgument, messageOf } from '../../base/errors.ts'
import { changedVolumes } from '../../compose/differences.ts'
import { IMAGE_LABEL } from '../../compose/names.ts'
import type { Dependency, Stack } from '../../compose/stack.ts'
import { withOwnFields } from '../service/own-fields.ts'
import type { ServiceObject } from '../swarm-types.ts'
import { startOrder, untilReady } from './dependencies.ts'
import {
  createFiles,
  failing,
  FILE_KINDS,
  pruneFiles,
  reportLeftover,
  type ChosenFile,
  type StackFileKind,
} from './files.ts'
import { checkNetworks, createNetworks, pruneNetworks } from './networks.ts'
import { listOfStack, type StackRequest, type StackSession } from './session.ts'

export interface Deployment {
  readonly namespace: string
  readonly stack: Stack
  /** Whether to remove the objects that the file no longer has. */
  readonly prunes: boolean
  /** `always`, `changed` or `never`, as for `--resolve-image`. */
  readonly resolveImage: string
  /** Returns the header X-Registry-Auth for an image. */
  readonly registryAuth?: (image: string) => string
}

/** @throws invalid-argument `stack-name` */
export function checkName(namespace: string): void {
  if (namespace.trim() === '' || /[:/\s]/.test(namespace))
    throw invalidArgument('stack-name', `invalid stack name: "${namespace}"`)
}

/** @param awaitService is called for each service at the end, before networks are removed that old tasks may use */
export async function deployStack(
  session: StackSession,
  deployment: Deployment,
  awaitService?: (id: string) => Promise<unknown>,
): Promise<void> {
  const { namespace, stack, prunes } = deployment
  const missing = await checkNetworks(session, namespace, stack)
  await pruneServices(session, deployment)
  await createNetworks(session, missing)
  const files = {
    secret: await createFiles(session, 'secret', stack.secrets),
    config: await createFiles(session, 'config', stack.configs),
  }
  const services = await deployServices(session, deployment, files)
  for (const kind of FILE_KINDS) await pruneFiles(session, kind, { namespace, chosen: files[kind], prunes })
  for (const id of services) await awaitService?.(id)
  await pruneNetworks(session, namespace, stack, prunes)
}

async function pruneServices(session: StackSession, { namespace, stack, prunes }: Deployment): Promise<void> {
  const names = new Set(stack.services.map((service) => String(service['Name'])))
  const existing = await listOfStack<ServiceObject>(session, '/services', namespace)
  for (const service of existing.filter(({ Spec }) => !names.has(Spec.Name))) {
    if (prunes) {
      session.say(`Removing service ${service.Spec.Name}`)
      await session.json('DELETE', `/services/${service.ID}`)
    } else reportLeftover(session, 'service', service.Spec.Name)
  }
}

type Json = Record<string, unknown>
export type Files = Readonly<Record<StackFileKind, ReadonlyMap<string, ChosenFile>>>

/** Replaces the names of secrets and configs in a service spec by their current versions. */
export function withFiles(spec: Json, files: Files): Json {
  const template = spec['TaskTemplate'] as Json
  const container = template['ContainerSpec'] as Json
  const resolved = (key: 'Secret' | 'Config'): Json => {
    const chosen = files[key === 'Secret' ? 'secret' : 'config']
    const references = container[`${key}s`] as Json[] | undefined
    if (references === undefined) return {}
    return {
      [`${key}s`]: references.map((each) => ({
        ...each,
        [`${key}ID`]: chosen.get(String(each[`${key}Name`]))?.id,
        [`${key}Name`]: chosen.get(String(each[`${key}Name`]))?.name,
      })),
    }
  }
  return {
    ...spec,
    TaskTemplate: { ...template, ContainerSpec: { ...container, ...resolved('Secret'), ...resolved('Config') } },
  }
}

/** Deploys the services in the order of their dependencies. Returns the services' ids. */
async function deployServices(session: StackSession, deployment: Deployment, files: Files): Promise<readonly string[]> {
  const { namespace, stack } = deployment
  const existing = await listOfStack<ServiceObject>(session, '/services', namespace)
  const specs = new Map(stack.services.map((spec) => [String(spec['Name']), spec]))
  const deployed: string[] = []
  for (const name of startOrder([...specs.keys()], stack.dependencies)) {
    for (const dependency of stack.dependencies.get(name) ?? []) await waitFor(session, dependency)
    const spec = withFiles(specs.get(name) ?? {}, files)
    const known = existing.find(({ Spec }) => Spec.Name === name)
    deployed.push(await deployService(session, deployment, spec, known))
  }
  return deployed
}

async function waitFor(session: StackSession, dependency: Dependency): Promise<void> {
  try {
    await untilReady(session, dependency)
  } catch (error) {
    if (dependency.required || !(error instanceof EssaimError)) throw error
    session.warn(`optional ${messageOf(error)}`)
  }
}

async function deployService(
  session: StackSession,
  deployment: Deployment,
  spec: Json,
  known?: ServiceObject,
): Promise<string> {
  const name = String(spec['Name'])
  const request = toRequest(deployment, spec, known)
  session.say(known ? `Updating service ${name} (id: ${known.ID})` : `Creating service ${name}`)
  if (known) warnOfVolumes(session, spec, known)
  const reply = await failing(
    `failed to ${known ? 'update' : 'create'} service ${name}`,
    session.json<{ ID?: string; Warnings?: string[] | null } | undefined>(
      'POST',
      known ? `/services/${known.ID}/update` : '/services/create',
      request,
    ),
  )
  for (const warning of reply?.Warnings ?? []) session.warn(warning)
  return known?.ID ?? reply?.ID ?? ''
}

export function warnOfVolumes(session: StackSession, spec: Json, known: ServiceObject): void {
  for (const volume of changedVolumes(spec, known.Spec))
    session.warn(`volume ${volume} has other driver_opts than before; nodes that already have it keep the old ones`)
}

/** Returns the request that creates the service, or that updates `known`. */
export function toRequest({ resolveImage, registryAuth }: Deployment, spec: Json, known?: ServiceObject): StackRequest {
  const image = String(((spec['TaskTemplate'] as Json)['ContainerSpec'] as Json)['Image'])
  return {
    query: { resolveImage: resolveImage === 'never' ? '0' : undefined, version: known?.Version.Index },
    body: known ? withOwnFields(withKeptFields(spec, known, resolveImage), known.Spec) : spec,
    headers: registryAuth ? { 'X-Registry-Auth': registryAuth(image) } : {},
  }
}

/**
 * Copies to the new spec what a deployment must not change: the counter of forced updates, and the image's digest if
 * the compose file still has the same image name. With `--resolve-image always`, the digest is not kept.
 */
function withKeptFields(spec: Json, known: ServiceObject, resolveImage: string): Json {
  const template = spec['TaskTemplate'] as Json
  const before = known.Spec.TaskTemplate
  const sameImage =
    known.Spec.Labels?.[IMAGE_LABEL] === (spec['Labels'] as Readonly<Record<string, string>>)[IMAGE_LABEL]
  const keep = sameImage && resolveImage !== 'always' && before.ContainerSpec !== undefined
  const container = { ...(template['ContainerSpec'] as Json), ...(keep && { Image: before.ContainerSpec.Image }) }
  return { ...spec, TaskTemplate: { ...template, ContainerSpec: container, ForceUpdate: before['ForceUpdate'] ?? 0 } }
}
