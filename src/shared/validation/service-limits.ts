/**
 * The rules for services that earlier versions did not have. They apply only to what a change brings, so a stored
 * service that breaks one can still be updated, and a rollback can return to it.
 */
import type { ServiceSpec } from '../../../proto/gen/objects.ts'
import { LIMITS, requireWithinLimit, type Quantity } from '../base/limits.ts'
import { containerOf } from '../service-spec/lookups.ts'
import { badField } from './bad-field.ts'

interface SpecQuantity extends Quantity {
  count(spec: ServiceSpec): number | undefined
}

const listFiles = (spec: ServiceSpec | undefined) => [
  ...(containerOf(spec)?.secrets ?? []),
  ...(containerOf(spec)?.configs ?? []),
]
const jobOf = ({ mode }: ServiceSpec) => (mode?.mode?.$case === 'replicatedJob' ? mode.mode.value : undefined)

const QUANTITIES: readonly SpecQuantity[] = [
  {
    field: 'Mode.Replicated.Replicas',
    what: 'replicas of a service',
    limit: LIMITS.tasksOfService,
    count: ({ mode }) => (mode?.mode?.$case === 'replicated' ? mode.mode.value.replicas : 0),
  },
  {
    field: 'Mode.ReplicatedJob.TotalCompletions',
    what: 'completions of a job',
    limit: LIMITS.tasksOfService,
    count: (spec) => jobOf(spec)?.totalCompletions,
  },
  {
    field: 'TaskTemplate.Placement.Constraints',
    what: 'constraints of a service',
    limit: LIMITS.constraints,
    count: ({ task }) => task?.placement?.constraints.length,
  },
  {
    field: 'TaskTemplate.Placement.Preferences',
    what: 'placement preferences of a service',
    limit: LIMITS.preferences,
    count: ({ task }) => task?.placement?.preferences.length,
  },
  {
    field: 'TaskTemplate.Networks',
    what: 'networks of a service',
    limit: LIMITS.networks,
    count: ({ task }) => task?.networks.length,
  },
  {
    field: 'TaskTemplate.Networks',
    what: 'aliases of a service',
    limit: LIMITS.aliases,
    count: ({ task }) => task?.networks.flatMap(({ aliases }) => aliases).length,
  },
  {
    field: 'TaskTemplate.ContainerSpec.Mounts',
    what: 'mounts of a service',
    limit: LIMITS.mounts,
    count: (spec) => containerOf(spec)?.mounts.length,
  },
  {
    field: 'TaskTemplate.ContainerSpec',
    what: 'secrets and configs of a service',
    limit: LIMITS.files,
    count: (spec) => listFiles(spec).length,
  },
]

/** @throws invalid-argument `limit-exceeded`, `bad-spec` */
export function checkSpecLimits(spec: ServiceSpec, before?: ServiceSpec): void {
  for (const quantity of QUANTITIES)
    requireWithinLimit(quantity, quantity.count(spec) ?? 0, before && quantity.count(before))
  const known = listOwnerProblems(before)
  const problem = listOwnerProblems(spec).find((each) => !known.includes(each))
  if (problem !== undefined) throw badField('TaskTemplate.ContainerSpec', problem)
}

/** Linux reserves the next number. */
const LAST_ID = 2 ** 32 - 2

/** Clients of the API may leave an id empty, which means root. */
function listOwnerProblems(spec: ServiceSpec | undefined): readonly string[] {
  return listFiles(spec).flatMap(({ file }) =>
    Object.entries({ uid: file?.uid ?? '', gid: file?.gid ?? '' })
      .filter(([, id]) => !/^\d*$/.test(id) || Number(id) > LAST_ID)
      .map(
        ([key, id]) =>
          `the ${key} of the file ${file?.name ?? ''} must be a number such as 1000, not ${JSON.stringify(id)}`,
      ),
  )
}
