/**
 * The rest of Essaim knows only one form of each request and response, with the fields of all API versions. This
 * directory converts between that form and the version of the client. `docs/reference/engine-api.md` lists the
 * differences.
 */
import type { ApiVersion } from '../route.ts'

/** The API versions that have a field. Fields without an entry exist in all versions. */
export type FieldVersions<T> = {
  readonly [Key in keyof T]?: { readonly since?: ApiVersion; readonly removedIn?: ApiVersion }
}

/** Returns the object without the fields that the API version does not have. */
export function fieldsIn<T extends object>(version: ApiVersion, value: T, table: FieldVersions<T>): Partial<T> {
  const kept = Object.entries(value).filter(([key]) => {
    const { since = 0, removedIn = Infinity } = table[key as keyof T] ?? {}
    return since <= version && version < removedIn
  })
  return Object.fromEntries(kept) as Partial<T>
}
