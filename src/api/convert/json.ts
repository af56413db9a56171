/** Conversions that all objects share. */
import type { Annotations, Driver, Meta } from '../../../proto/gen/objects.ts'
import { isEmpty } from '../../shared/api-types/field.ts'
import type { Driver as DriverJson, ObjectMeta } from '../../shared/api-types/swarm.ts'
import { createdDateOf, updatedDateOf } from '../../shared/base/dates.ts'

/** Removes the values that Go's `omitempty` omits: undefined, '', 0, false, and empty lists and maps. */
export function omitEmpty<T extends object>(value: T): T {
  return picked(value, (item) => !isEmpty(item)) as T
}

/** Removes undefined values. Use it for fields that are pointers in Go: there, `omitempty` keeps 0, '' and false. */
export function omitUndefined<T extends object>(value: T): { [K in keyof T]: Exclude<T[K], undefined> } {
  return picked(value, (item) => item !== undefined) as { [K in keyof T]: Exclude<T[K], undefined> }
}

/**
 * Returns the fields for which `keep` is true. Uses a loop for speed, because a list of tasks has thousands of small
 * objects.
 */
function picked(value: object, keep: (item: unknown) => boolean): Record<string, unknown> {
  const source = value as Readonly<Record<string, unknown>>
  const kept: Record<string, unknown> = {}
  for (const key of Object.keys(source)) if (keep(source[key])) kept[key] = source[key]
  return kept
}

/** Formats a time as RFC 3339. Returns Go's zero time for 0. */
export function timeToJson(atMs: number): string {
  return atMs === 0 ? '0001-01-01T00:00:00Z' : new Date(atMs).toISOString()
}

export function metaToJson(object: { readonly id: string; readonly meta: Meta | undefined }): ObjectMeta {
  return {
    ID: object.id,
    Version: { Index: object.meta?.version ?? 0 },
    CreatedAt: timeToJson(createdDateOf(object.meta)),
    UpdatedAt: timeToJson(updatedDateOf(object.meta)),
  }
}

export function annotationsToJson(annotations: Annotations | undefined): {
  readonly Name: string
  readonly Labels: Readonly<Record<string, string>>
} {
  return { Name: annotations?.name ?? '', Labels: annotations?.labels ?? {} }
}

export function driverToJson(driver: Driver | undefined): DriverJson | undefined {
  return driver && omitEmpty({ Name: driver.name, Options: driver.options })
}

export function driverFromJson(driver: DriverJson | null | undefined): Driver | undefined {
  return driver ? { name: driver.Name ?? '', options: { ...driver.Options } } : undefined
}
