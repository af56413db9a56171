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
import { memoize } from '../../../../shared/base/memoize.ts'
import { IMAGE_LABEL } from '../../../../shared/base/stack-labels.ts'
import { compareSpecs, type SpecDifference } from '../../../../shared/compose/spec-changes.ts'
import { withDefaults } from '../../../../shared/service-spec/defaults.ts'
import { SERVICE } from '../../../../shared/service-spec/service.ts'
import { parsePolicies } from '../../../../shared/automation/policy.ts'
import { shorten } from '../../../history/changes.ts'
import { containerOf, isJobMode } from '../../../facts/service-state.ts'
import type { ReadView } from '../../../store/index.ts'
import { writableMounts } from '../../../volumes/index.ts'

/** Limits the changed fields listed per service, because the lists of all services are stored with the release. */
const MAX_FIELDS = 50
const MAX_VALUE_LENGTH = 200

export const OLD_VALUE = '(old value)'
export const NEW_VALUE = '(new value)'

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

const toJson = (spec: ServiceSpec): object => SERVICE.write(withDefaults(spec)) as object

/** Returns the whole text of each field that is set, by its name in a plan. */
export const textsOf = memoize((spec: ServiceSpec): ReadonlyMap<string, string | undefined> => {
  return new Map(compareSpecs({}, toJson(spec), new Map()).map(({ field, after }) => [shorten(field), after]))
})

/** Lists the fields that differ between two specs. They may contain passwords until they have passed `hideValues`. */
export function listFieldChanges(
  view: ReadView,
  before: ServiceSpec,
  after: ServiceSpec,
): readonly ReleaseFieldChange[] {
  const ids = [before, after].flatMap(({ task }) => task?.networks.map(({ target }) => target) ?? [])
  const networks = new Map(ids.map((id) => [id, nameOf(view.get('network', id) ?? {}) || id]))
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
  return sorted.slice(0, MAX_FIELDS).map((field) => {
    const change = toFieldChange(field)
    // The difference is in a part that is not shown, such as a password.
    return change.Before === change.After ? { ...change, Before: OLD_VALUE, After: NEW_VALUE } : change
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

export function toFieldChange({ field, before, after }: SpecDifference): ReleaseFieldChange {
  return {
    Field: shorten(field),
    ...(before !== undefined && { Before: shorten(before, MAX_VALUE_LENGTH) }),
    ...(after !== undefined && { After: shorten(after, MAX_VALUE_LENGTH) }),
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
