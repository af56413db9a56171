/** Finds out what `deploy.ts` would change. It builds the same requests, and sends them to routes that change nothing. */
import type { SecretComparison, ServicePreview } from '../../api-types/forecast.ts'
import type { StackFile } from '../../compose/names.ts'
import { compareSpecs, type SpecDifference } from '../../compose/spec-changes.ts'
import type { NamedObject, ServiceObject } from '../swarm-types.ts'
import { startOrder } from './dependencies.ts'
import { toRequest, warnOfVolumes, withFiles, type Deployment, type Files } from './deploy.ts'
import {
  chooseFile,
  failing,
  FILE_KINDS,
  reportLeftover,
  versionsOf,
  type ChosenFile,
  type StackFileKind,
} from './files.ts'
import { checkNetworks, type NetworkObject } from './networks.ts'
import { listOfStack, type StackSession } from './session.ts'

export interface StackChange {
  readonly action: 'create' | 'update' | 'remove'
  readonly kind: 'service' | 'network' | StackFileKind
  readonly name: string
  /** What it means for the running stack, such as `replaces its tasks`. */
  readonly effect?: string
  readonly fields?: readonly SpecDifference[]
}

/** @throws what the deployment would throw before its first change, for example for a missing external network */
export async function diffStack(session: StackSession, deployment: Deployment): Promise<readonly StackChange[]> {
  const { namespace, stack } = deployment
  const missing = await checkNetworks(session, namespace, stack)
  const files = {
    secret: await chooseFiles(session, 'secret', stack.secrets),
    config: await chooseFiles(session, 'config', stack.configs),
  }
  const newFiles = FILE_KINDS.flatMap((kind) =>
    [...files[kind]]
      .filter(([, { id }]) => id === '')
      .map(([base, { name }]): StackChange => ({
        action: 'create',
        kind,
        name,
        ...(name !== base && { effect: `new content of ${base}` }),
      })),
  )
  const leftovers = await findLeftovers(session, deployment, files)
  if (!deployment.prunes) for (const { kind, name } of leftovers) reportLeftover(session, kind, name)
  return [
    ...missing.map(({ name }): StackChange => ({ action: 'create', kind: 'network', name })),
    ...newFiles,
    ...(await diffServices(session, deployment, files)),
    ...(deployment.prunes ? leftovers : []),
  ]
}

async function chooseFiles(
  session: StackSession,
  kind: StackFileKind,
  files: readonly StackFile[],
): Promise<ReadonlyMap<string, ChosenFile>> {
  const chosen = new Map<string, ChosenFile>()
  for (const file of files) {
    const hasSameData = async ({ ID }: NamedObject): Promise<boolean> =>
      kind === 'secret'
        ? (await session.json<SecretComparison>('POST', `/secrets/${ID}/compare`, { body: { Data: file.data } })).Same
        : (await session.json<{ Spec: { Data?: string } }>('GET', `/configs/${ID}`)).Spec.Data === file.data
    chosen.set(file.name, await chooseFile(session, kind, file, hasSameData))
  }
  return chosen
}

async function diffServices(
  session: StackSession,
  deployment: Deployment,
  files: Files,
): Promise<readonly StackChange[]> {
  const { namespace, stack } = deployment
  const existing = await listOfStack<ServiceObject>(session, '/services', namespace)
  const networks = new Map((await session.json<NetworkObject[]>('GET', '/networks')).map(({ Id, Name }) => [Id, Name]))
  const specs = new Map(stack.services.map((spec) => [String(spec['Name']), withFiles(spec, files)]))
  const changes: StackChange[] = []
  for (const name of startOrder([...specs.keys()], stack.dependencies)) {
    const [spec = {}, known] = [specs.get(name), existing.find(({ Spec }) => Spec.Name === name)]
    if (known === undefined) {
      changes.push({ action: 'create', kind: 'service', name })
      continue
    }
    warnOfVolumes(session, spec, known)
    const { Current, Next, Warnings } = await failing(
      `failed to compare service ${name}`,
      session.json<ServicePreview>('POST', `/services/${known.ID}/preview`, toRequest(deployment, spec, known)),
    )
    for (const warning of Warnings) session.warn(warning)
    const { fields, effect } = compareSpecs(Current, Next, networks)
    if (effect !== undefined) changes.push({ action: 'update', kind: 'service', name, effect, fields })
  }
  return changes
}

/** Returns the removal of each object of the stack that the file does not have. */
async function findLeftovers(
  session: StackSession,
  { namespace, stack }: Deployment,
  files: Files,
): Promise<readonly StackChange[]> {
  const found: StackChange[] = []
  for (const { Spec } of await listOfStack<ServiceObject>(session, '/services', namespace))
    if (stack.services.every((spec) => spec['Name'] !== Spec.Name))
      found.push({ action: 'remove', kind: 'service', name: Spec.Name, effect: 'stops its tasks; its volumes stay' })
  for (const kind of FILE_KINDS) {
    const objects = await listOfStack<NamedObject>(session, `/${kind}s`, namespace)
    const ofFile = [...files[kind].keys()].flatMap((base) => versionsOf(base, objects).map(({ object }) => object))
    for (const { Spec } of objects.filter((object) => !ofFile.includes(object)))
      found.push({ action: 'remove', kind, name: Spec.Name, effect: 'unless a service or its rollback needs it' })
  }
  for (const { Name } of await listOfStack<NetworkObject>(session, '/networks', namespace))
    if (stack.networks.every(({ name }) => name !== Name)) found.push({ action: 'remove', kind: 'network', name: Name })
  return found
}

const SIGNS = { create: '+', update: '~', remove: '-' }

/** Formats the changes for a terminal. */
export function formatChanges(changes: readonly StackChange[]): string {
  const lines = changes.flatMap(({ action, kind, name, effect, fields = [] }) => [
    `${SIGNS[action]} ${kind} ${name}${effect === undefined ? '' : ` (${effect})`}`,
    ...fields.map(({ field, before, after }) => {
      if (before === undefined || after === undefined)
        return `    ${before === undefined ? '+' : '-'} ${field}: ${before ?? after ?? ''}`
      return `    ~ ${field}: ${before} -> ${after}`
    }),
  ])
  // Another user may have written the current values.
  return `${lines.map((line) => line.replace(/\p{Cc}+/gu, ' ')).join('\n') || 'Nothing would change.'}\n`
}
