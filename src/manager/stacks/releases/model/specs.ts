/** Reads and changes parts of service specs. Pure. */
import {
  Placement,
  type ContainerSpec,
  type Node,
  type Service,
  type ServiceSpec,
} from '../../../../../proto/gen/objects.ts'
import type { Mount_Seed } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import type { ReleaseFieldChange } from '../../../../shared/api-types/releases.ts'
import { IMAGE_LABEL } from '../../../../shared/base/stack-labels.ts'
import { compareSpecs, type SpecDifference } from '../../../../shared/compose/spec-changes.ts'
import { withDefaults } from '../../../../shared/service-spec/defaults.ts'
import { SERVICE } from '../../../../shared/service-spec/service.ts'
import { parsePolicies } from '../../../automation/policy.ts'
import { shorten } from '../../../history/changes.ts'
import { containerOf, isJobMode } from '../../../facts/service-state.ts'
import type { ReadView } from '../../../store/index.ts'
import { writableMounts } from '../../../volumes/index.ts'

/** Limits the changed fields listed per service, because the lists of all services are stored with the release. */
const MAX_FIELDS = 50
const MAX_VALUE_LENGTH = 200
/** Shorter values, such as a port number, are not treated as secrets: they occur in many fields by chance. */
const MIN_SECRET_LENGTH = 8

/** The fields whose values viewers may see, as they do in a service. Commands and labels may contain passwords. */
export const PUBLIC_FIELD =
  /^(image$|restart$|deploy\.(replicas|resources|placement|restart_policy|update_config|rollback_config)|ports)/

export function withContainer(spec: ServiceSpec, fields: Partial<ContainerSpec>): ServiceSpec {
  const container = containerOf(spec)
  if (spec.task === undefined || container === undefined) return spec
  return { ...spec, task: { ...spec.task, runtime: { $case: 'container', value: { ...container, ...fields } } } }
}

/** Returns true for a job that runs when it is deployed, and not by a schedule. */
export function runsOnce(spec: ServiceSpec | undefined): boolean {
  return spec !== undefined && isJobMode(spec) && parsePolicies(spec).schedule === undefined
}

/** Returns true for a job that has tasks only when its schedule says so. */
export const isScheduled = ({ jobStatus, spec }: Service): boolean => jobStatus !== undefined && !runsOnce(spec)

export function replicasOf(spec: ServiceSpec | undefined): number | undefined {
  return spec?.mode?.mode?.$case === 'replicated' ? spec.mode.mode.value.replicas : undefined
}

/** Returns `spec` with the replicas of `current`, if somebody has scaled the service since it was `deployed`. */
export function withManualScaling(spec: ServiceSpec, deployed?: ServiceSpec, current?: ServiceSpec): ServiceSpec {
  const [desired, then, now] = [spec, deployed, current].map(replicasOf)
  return [desired, then, now].includes(undefined) || then === now ? spec : { ...spec, mode: current?.mode }
}

/** Returns true if both write to the same volume or host directory. */
export function sharesData(left: ServiceSpec | undefined, right: ServiceSpec | undefined): boolean {
  const sources = new Set(writableMounts(right?.task).map(({ source }) => source))
  return writableMounts(left?.task).some(({ source }) => sources.has(source))
}

export function sharesPort(left: ServiceSpec | undefined, right: ServiceSpec | undefined): boolean {
  const portsOf = (spec: ServiceSpec | undefined): readonly string[] =>
    (spec?.endpoint?.ports ?? []).flatMap(({ protocol, publishedPort: port }) => (port ? `${port}/${protocol}` : []))
  return !new Set(portsOf(left)).isDisjointFrom(new Set(portsOf(right)))
}

/** Returns the values of a stack's variables that may be passwords. */
export function listSecretValues(view: ReadView, stack: string): readonly string[] {
  return Object.values(view.get('stackVariables', stack)?.values ?? {}).filter(
    ({ length }) => length >= MIN_SECRET_LENGTH,
  )
}

/**
 * Lists the fields that differ between two specs, for display in a plan.
 * @param secrets values to hide. If either side of a change contains a secret, both sides are hidden, because the other
 * side may contain the previous password
 */
export function listFieldChanges(
  view: ReadView,
  before: ServiceSpec,
  after: ServiceSpec,
  secrets: readonly string[],
): readonly ReleaseFieldChange[] {
  const ids = [before, after].flatMap(({ task }) => task?.networks.map(({ target }) => target) ?? [])
  const networks = new Map(ids.map((id) => [id, nameOf(view.get('network', id) ?? {}) || id]))
  const toJson = (spec: ServiceSpec): object => SERVICE.write(withDefaults(spec)) as object
  const [old = '', image = ''] = [before, after].map((spec) => containerOf(spec)?.image)
  // A deployer's copy of an image has a different name, which should not appear as a change.
  const isRenamed =
    old.replace(/.*@/, '') === image.replace(/.*@/, '') &&
    before.annotations?.labels[IMAGE_LABEL] === after.annotations?.labels[IMAGE_LABEL]
  const fields = compareSpecs(
    toJson(before),
    toJson(isRenamed ? withContainer(after, { image: old }) : after),
    networks,
  )
  // The image comes first, because it is what most readers look for.
  const sorted = [...fields, ...listKeyChanges(view, before, after)].toSorted(
    (a, b) => Number(b.field === 'image') - Number(a.field === 'image'),
  )
  const mayHaveSecret = createSecretCheck(sorted.length === 0 ? [] : secrets)
  return sorted.slice(0, MAX_FIELDS).map((field) => {
    const change = toFieldChange(field, mayHaveSecret)
    // The difference is in a part that is not shown, such as a password.
    return change.Before === change.After ? { ...change, Before: '(old value)', After: '(new value)' } : change
  })
}

/** Returns the changes of the keys that decide on restarts, but that the JSON of a spec does not show. */
function listKeyChanges(view: ReadView, before: ServiceSpec, after: ServiceSpec): readonly SpecDifference[] {
  // A service of Docker's client already replaces its unhealthy tasks, so its policy gains no meaning.
  const [service] = view.byName('service', before.annotations?.name ?? '')
  const isAsInCompose = service?.behavesAsInCompose === true
  const toKeys = ({ composeKeys }: ServiceSpec) => ({
    ...(composeKeys?.neverRestarts && { restart: 'no' }),
    ...(isAsInCompose &&
      composeKeys?.hasRestartPolicy && { 'deploy.restart_policy': 'also applies to failed health checks' }),
  })
  return compareSpecs(toKeys(before), toKeys(after), new Map())
}

/**
 * Returns a predicate for texts that may contain a secret. It matches only the start and end of each secret, because a
 * deployer could make a full search for every secret take minutes.
 */
function createSecretCheck(secrets: readonly string[]): (text: string) => boolean {
  // Match the JSON-escaped form too, because a list such as a command is shown as JSON.
  const forms = secrets.flatMap((secret) => [secret, JSON.stringify(secret).slice(1, -1)])
  const starts = new Set(forms.map((form) => form.slice(0, MIN_SECRET_LENGTH)))
  const ends = new Set(forms.map((form) => form.slice(-MIN_SECRET_LENGTH)))
  return (text) => {
    for (let at = 0, hasStarted = false; at < text.length && starts.size > 0; at += 1) {
      const part = text.slice(at, at + MIN_SECRET_LENGTH)
      hasStarted ||= starts.has(part)
      if (hasStarted && ends.has(part)) return true
    }
    return false
  }
}

function toFieldChange(
  { field, before, after }: SpecDifference,
  mayHaveSecret: (text: string) => boolean,
): ReleaseFieldChange {
  const isSecret = !PUBLIC_FIELD.test(field) && [before ?? '', after ?? ''].some(mayHaveSecret)
  return {
    Field: shorten(field),
    ...(before !== undefined && { Before: isSecret ? '(old value)' : shorten(before, MAX_VALUE_LENGTH) }),
    ...(after !== undefined && { After: isSecret ? '(new value)' : shorten(after, MAX_VALUE_LENGTH) }),
  }
}

export const toNodeConstraint = ({ id }: Node): string => `node.id == ${id}`

export function withConstraint(spec: ServiceSpec, constraint: string): ServiceSpec {
  const { task } = spec
  const constraints = [...(task?.placement?.constraints ?? []), constraint]
  return { ...spec, task: task && { ...task, placement: Placement.create({ ...task.placement, constraints }) } }
}

/** Returns the seeds of a service by the names of their volumes. */
export function seedsOf(spec: ServiceSpec | undefined): ReadonlyMap<string, Mount_Seed> {
  const mounts = containerOf(spec)?.mounts ?? []
  return new Map(mounts.flatMap(({ source, volume }) => (volume?.seed ? [[source, volume.seed] as const] : [])))
}
