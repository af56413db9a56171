/**
 * The table of a service's fields. Pure. A field has one row, in `service.ts`, `task.ts` or `container.ts`:
 *
 *     row('OomScoreAdj', 'oomScoreAdj', integer, 'preference of the OOM killer', {
 *       since: 46,
 *       validate: (score) => Math.abs(score) > 1000 && 'out of range',
 *       apply: host('OomScoreAdj'),
 *     })
 *
 * The first three arguments are the name in JSON, the name in the stored spec, and the type. The API uses them to
 * convert between the two forms. The manager runs `validate` and checks `level`. The worker runs `apply`.
 * Only admins may set the field, unless its row is a `safeRow`.
 * docs/reference/engine-api.md and the tests are made from the same rows. The compiler checks each row against the
 * stored type and the container's request. `RowRules` in `codec.ts` lists the other columns.
 */
import type { ServiceSpec, TaskSpec } from '../../../proto/gen/objects.ts'
import { requireLevel } from '../base/feature-level.ts'
import type { ContainerCreateRequest } from '../api-types/containers.ts'
import { isEmpty } from '../api-types/field.ts'
import { fieldError, type Expand, type RowValue } from './codec.ts'
import { SERVICE } from './service.ts'
import { TASK } from './task.ts'
import { createExpand } from './templates.ts'

/** @throws invalid-argument `bad-spec` for the first invalid field; the fact `field` names it */
export function validateFields(spec: ServiceSpec): void {
  for (const { path, value, validate } of SERVICE.entries(spec, '')) {
    const problem = validate?.(value)
    if (problem) throw fieldError('bad-spec', path, problem)
  }
}

/** Expands the templates for an example of a task, as Swarm does. @throws invalid-argument `bad-template` */
export function validateTemplates({ annotations, task }: ServiceSpec): void {
  const { name = '', labels = {} } = annotations ?? {}
  // Names have their greatest length, because a template may cut them.
  const id = 'i'.repeat(25)
  const node = { id, hostname: 'h'.repeat(64), os: 'linux', architecture: 'x86_64' }
  const context = { service: { id, name, labels }, node, task: { id, name: `${name}.1.${id}`, slot: '1' } }
  if (task !== undefined) containerSettings(task, createExpand(context))
}

/** @throws failed-precondition `feature-level` if the spec sets a field that needs a higher level than `inForce` */
export function requireFieldLevels(spec: ServiceSpec, inForce: number): void {
  for (const { path, value, level } of SERVICE.entries(spec, ''))
    if (level !== undefined && !isEmpty(value)) requireLevel(inForce, level, `services may set ${path}`)
}

/** Returns the path of the first field with a value that only admins may set. */
export function findAdminField(spec: ServiceSpec): string | undefined {
  // The row of a refused field stores nothing, and gets the whole object around it as its value.
  const isSet = ({ value, refused }: RowValue): boolean =>
    refused === undefined && !isEmpty(value) && !(value instanceof Uint8Array && value.length === 0)
  return SERVICE.entries(spec, '').find((entry) => isSet(entry) && entry.deployer?.(entry.value) !== true)?.path
}

/** Returns what the fields of a task's spec set in the request for its container. */
export function containerSettings(spec: TaskSpec, expand: Expand): ContainerCreateRequest {
  const parts = TASK.entries(spec, '').flatMap(({ value, apply }) => apply?.(value, expand) ?? [])
  return { ...merged(parts), HostConfig: merged(parts.map((part) => part.HostConfig ?? {})) }
}

/** Merges objects. It joins lists of the same name, because several rows add security options. */
function merged<T extends object>(parts: readonly T[]): T {
  const result: Record<string, unknown> = {}
  for (const [name, value] of parts.flatMap((part) => Object.entries<unknown>(part as typeof result))) {
    const before = result[name]
    result[name] = Array.isArray(before) ? before.concat(value) : value
  }
  return result as T
}
