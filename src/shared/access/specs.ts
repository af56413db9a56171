/** Compares service specs, and adds the constraint of `workersOnly`. */
import { Placement, type ServiceSpec, type StoredUser } from '../../../proto/gen/objects.ts'
import { containerIn } from '../service-spec/lookups.ts'

/** Returns whether the specs differ only in their number of tasks, forced restarts or registry credentials. */
export function hasSameTasks(before: ServiceSpec | undefined, after: ServiceSpec): boolean {
  const rest = ({ mode: _, authors: _authors, task, ...spec }: ServiceSpec): object => ({
    ...spec,
    task: { ...task, forceUpdate: 0, runtime: { ...containerIn(task), registryAuth: '' } },
  })
  return before !== undefined && isSame(rest(before), rest(after))
}

/** As `hasSameTasks`, but only for replicated services. Any write runs a job again. */
export function isScaling(before: ServiceSpec | undefined, after: ServiceSpec): boolean {
  return [before, after].every((spec) => spec?.mode?.mode?.$case === 'replicated') && hasSameTasks(before, after)
}

export const isSame = (a: object, b: object): boolean => JSON.stringify(a, sortKeys) === JSON.stringify(b, sortKeys)

const sortKeys = (_key: string, value: unknown): unknown =>
  typeof value === 'object' && value !== null && !Array.isArray(value)
    ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
    : value

const OFF_MANAGERS = 'node.role != manager'

/** Returns true if the stack is restricted to workers, and the spec lacks the constraint that enforces this. */
export function lacksConstraint(account: StoredUser, spec: ServiceSpec): boolean {
  return account.spec?.workersOnly === true && spec.task?.placement?.constraints.includes(OFF_MANAGERS) !== true
}

/** Adds the constraint that keeps tasks off the managers, if the stack needs it and the spec lacks it. */
export function withConstraintOf(account: StoredUser, spec: ServiceSpec): ServiceSpec {
  const { task } = spec
  if (task === undefined || !lacksConstraint(account, spec)) return spec
  const { placement = Placement.create() } = task
  return {
    ...spec,
    task: { ...task, placement: { ...placement, constraints: [...placement.constraints, OFF_MANAGERS] } },
  }
}
