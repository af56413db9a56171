/** Converts the request for a release to the leader's call. */
import { DependencyCondition, ReleaseService, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { DesiredStack, RebuildPolicy } from '../../../proto/gen/releases.ts'
import type * as Json from '../../shared/api-types/releases.ts'
import { MAX_RELEASE_SERVICES } from '../../shared/api-types/releases.ts'
import { invalidArgument, naming } from '../../shared/base/errors.ts'
import { configSpecFromJson, secretSpecFromJson } from './payloads.ts'
import { toBuilds } from './release-builds.ts'
import { readServiceFields, serviceSpecFromJson } from './services.ts'
import { checkTaskSettings } from './task-settings.ts'

const CONDITIONS: Readonly<Record<Json.ReleaseDependency['Condition'], DependencyCondition>> = {
  'in-order': DependencyCondition.IN_ORDER,
  service_started: DependencyCondition.STARTED,
  service_healthy: DependencyCondition.HEALTHY,
  service_completed_successfully: DependencyCondition.COMPLETED,
}
const REBUILD_POLICIES = {
  changed: RebuildPolicy.CHANGED,
  'changed-files': RebuildPolicy.CHANGED_FILES,
  missing: RebuildPolicy.MISSING,
  never: RebuildPolicy.NEVER,
} as const
/** A call to the leader may have 4 MiB, and the digests and networks are still to come. */
const MAX_REQUEST_BYTES = 3.5 * 2 ** 20
const MAX_COMMIT_LENGTH = 100
/** The planner compares each with all builds. */
const MAX_SHIPPED_MOUNTS = 1_000

export const badRelease = (field: string, problem: string): Error =>
  invalidArgument('bad-release', `${field} ${problem}`, { facts: { field } })

const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

/**
 * Returns the stack without its own networks, and with the images as they were sent.
 *
 * @param version of the client's API
 * @throws invalid-argument; the fact `field` names the field
 */
export function desiredStackFromJson(stack: string, sent: Json.SentRelease, version: number): DesiredStack {
  const { Services = [], Networks = [], Secrets = [], Configs = [], Sources = [], Commit = '' } = sent
  if (Commit.length > MAX_COMMIT_LENGTH || /\p{C}/u.test(Commit))
    throw badRelease('Commit', `must be one line of at most ${MAX_COMMIT_LENGTH} characters`)
  requireFewServices(Services)
  const { services, builds, inputs } = toBuilds(stack, Services)
  if (sent.BuildArgs !== undefined && sent.BuildOnly !== true) throw badRelease('BuildArgs', 'needs BuildOnly')
  const deployed = sent.BuildOnly === true ? [] : services
  const namesOf = (objects: readonly { readonly Name: string }[]): string[] => objects.map(({ Name }) => Name)
  const isKept = ({ External, Data }: Json.ReleaseFile): boolean => !External && Data === undefined
  const hasData = (file: Json.ReleaseFile): boolean => !file.External && !isKept(file)
  return {
    ...DesiredStack.create({ commit: Commit, prune: sent.Prune === true, dataFrom: sent.DataFrom ?? '' }),
    services: deployed.flatMap((service) => toServices(service, sent.RegistryAuth ?? {}, version)),
    builds,
    isPartial: sent.Unselected !== undefined,
    omittedServices: [...(sent.Unselected ?? []), ...(sent.Inactive ?? [])],
    rebuild: REBUILD_POLICIES[sent.Rebuild ?? 'changed'],
    onlyBuilds: sent.BuildOnly === true,
    buildArgs: sent.BuildArgs ?? {},
    inputsFrom: sent.InputsFrom,
    run: sent.Run,
    variablesJson: sent.Variables && JSON.stringify(sent.Variables),
    projectJson: sent.Project && JSON.stringify(sent.Project),
    commitSubject: toShortLine(sent.CommitSubject),
    commitAuthor: toShortLine(sent.CommitAuthor),
    questions: (sent.Questions ?? []).map(({ ID, Risk, Text }) => ({ id: ID, risk: Risk, text: Text })),
    inputsJson: builds.length === 0 ? '' : JSON.stringify(inputs),
    secrets: Secrets.filter(hasData).map((file) => secretSpecFromJson(file, version)),
    configs: Configs.filter(hasData).map((file) => configSpecFromJson(file, version)),
    externalNetworks: namesOf(Networks.filter(({ External }) => External)),
    externalSecrets: namesOf(Secrets.filter(({ External }) => External)),
    externalConfigs: namesOf(Configs.filter(({ External }) => External)),
    keptSecrets: namesOf(Secrets.filter(isKept)),
    keptConfigs: namesOf(Configs.filter(isKept)),
    sources: Sources.map(({ Name, Text, Path }) => ({ name: Name, text: Text, path: Path })),
  }
}

/** @throws invalid-argument `bad-release`; the errors of `checkTaskSettings` */
export function checkDesiredStack(desired: DesiredStack): void {
  for (const { name, spec } of desired.services)
    naming(`service ${name}`, () => spec?.task && checkTaskSettings(spec.task))
  if (sumLengths(desired) > MAX_REQUEST_BYTES || DesiredStack.encode(desired).finish().length > MAX_REQUEST_BYTES)
    throw badRelease('Secrets and Configs', 'may have 3.5 MiB together with the specs; put large files into an image')
}

/**
 * Adds up the texts and bytes in a message. Many services can share one long login or name, which encoding would copy.
 */
function sumLengths(value: unknown): number {
  if (typeof value === 'string' || value instanceof Uint8Array) return value.length
  return Object.values(Object(value) as object).reduce<number>((sum, each) => sum + sumLengths(each), 0)
}

const toShortLine = (text: string | undefined): string | undefined =>
  text?.slice(0, MAX_COMMIT_LENGTH).replaceAll(/\p{C}/gu, ' ')

/** Each step of `pre_start` repeats the paths of its service, so a small request could fill the memory. */
function requireFewServices(services: readonly Json.ReleaseService[]): void {
  const sumOf = (count: (service: Json.ReleaseService) => number): number =>
    services.reduce((sum, each) => sum + count(each) * (1 + (each.PreStart?.length ?? 0)), 0)
  if (sumOf(() => 1) > MAX_RELEASE_SERVICES)
    throw badRelease('Services', `may have ${MAX_RELEASE_SERVICES} entries, with their steps of PreStart`)
  if (sumOf(({ Shipped = [] }) => Shipped.length) > MAX_SHIPPED_MOUNTS)
    throw badRelease('Services[].Shipped', `may have ${MAX_SHIPPED_MOUNTS} paths in all services together`)
}

/** Returns the service, followed by the jobs of its `pre_start`. */
function toServices(
  {
    Spec,
    PreStart = [],
    DependsOn = [],
    MayExit = false,
    HasRestartPolicy = false,
    HasReplicas = false,
    Recreate = false,
    RestartsUnlessStopped = false,
    ContainerName,
  }: Json.ReleaseService,
  logins: Readonly<Record<string, string>>,
  version: number,
): readonly ReleaseService[] {
  const toEntry = (json: unknown): ReleaseService =>
    naming(`service ${String(Spec['Name'])}`, () => {
      const spec = withLogin(serviceSpecFromJson(json, { version, registryAuth: '', generateName: () => '' }), logins)
      const fields = readServiceFields(json, version)
      const has = (config: string, key: string): boolean => isObject(fields[config]) && Boolean(fields[config][key])
      const name = spec.annotations?.name ?? ''
      const hasOrder = has('UpdateConfig', 'Order')
      const hasRollbackOrder = has('RollbackConfig', 'Order')
      const hasFailureAction = has('UpdateConfig', 'FailureAction')
      return { ...ReleaseService.create({ name, hasOrder, hasRollbackOrder, hasFailureAction }), spec }
    })
  const dependsOn = DependsOn.map(({ Service, Condition, Required, Restart }) => ({
    service: Service,
    condition: CONDITIONS[Condition],
    optional: !Required,
    ...(Restart && { restart: true }),
  }))
  const entry = { ...toEntry(Spec), ...(Recreate && { isRecreated: true }) }
  const composeKeys = {
    neverRestarts: MayExit,
    hasRestartPolicy: HasRestartPolicy,
    hasReplicas: HasReplicas,
    containerName: ContainerName || undefined,
    restartsUnlessStopped: RestartsUnlessStopped || undefined,
  }
  // The keys describe replicas, which a job does not have.
  const hasKeys = Object.values(composeKeys).some(Boolean) && entry.spec?.mode?.mode?.$case.endsWith('Job') !== true
  const service = { ...entry, dependsOn, ...(hasKeys && entry.spec && { spec: { ...entry.spec, composeKeys } }) }
  const steps = PreStart.map((json) => ({ ...toEntry(json), preStartOf: service.name }))
  if (steps.some(({ spec }) => spec?.mode?.mode?.$case.endsWith('Job') !== true))
    throw badRelease('Services[].PreStart[].Mode', 'must be ReplicatedJob or GlobalJob')
  return [service, ...steps]
}

function withLogin(spec: ServiceSpec, logins: Readonly<Record<string, string>>): ServiceSpec {
  const { task } = spec
  if (task?.runtime?.$case !== 'container' || !Object.hasOwn(logins, task.runtime.value.image)) return spec
  const value = { ...task.runtime.value, registryAuth: logins[task.runtime.value.image] ?? '' }
  return { ...spec, task: { ...task, runtime: { $case: 'container', value } } }
}
