/** Keeps a database on its files, and an older server away from files that a newer one has opened. Pure. */
import type { ReleaseService, ServiceSpec } from '../../../../proto/gen/objects.ts'
import { findServiceDatabase } from '../../../shared/service-spec/databases.ts'
import { containerOf } from '../../service-state.ts'
import { sharesData } from './specs.ts'

export const imageOf = (spec: ServiceSpec | undefined): string => containerOf(spec)?.image ?? ''

/** Returns the image without its digest, for messages. */
export const formatImage = (spec: ServiceSpec | undefined): string => imageOf(spec).replace(/@.*/, '')

/**
 * Returns true if both specs run a known database on the same files, with different images.
 *
 * @param isDatabase a node has recognised a server in one of them. Specs show only the common images
 */
export function isOtherServer(
  left: ServiceSpec | undefined,
  right: ServiceSpec | undefined,
  isDatabase: boolean,
): boolean {
  const [a, b] = [left, right].map((spec) => imageOf(spec).replace(/.*@/, ''))
  if (a === b || !sharesData(left, right)) return false
  const servers = [left, right].filter((spec) => findServiceDatabase(spec?.task) !== undefined).length
  // Another service on the same volume may be a tool, such as one for backups.
  return left?.annotations?.name === right?.annotations?.name ? isDatabase || servers > 0 : servers === 2
}

/** Returns the database that a new service seems to replace: one of the same kind that is no longer in the file. */
export function findPredecessor(
  services: readonly ReleaseService[],
  spec: ServiceSpec | undefined,
): ServiceSpec | undefined {
  const databaseOf = (each: ServiceSpec | undefined) => findServiceDatabase(each?.task)?.database
  const dropped = services
    .map((entry) => (entry.isLeftover ? entry.spec : entry.spec ? undefined : entry.before))
    .filter((old) => databaseOf(old) !== undefined && databaseOf(old) === databaseOf(spec))
  return dropped.find((old) => sharesData(old, spec)) ?? dropped[0]
}

/** Returns true if the tags show that `spec` has an older version. `16` and `16.4` cannot be compared. */
export function hasOlderTag(spec: ServiceSpec | undefined, than: ServiceSpec | undefined): boolean {
  const [own = [], other = []] = [spec, than].map((each) =>
    /:(?:v|pg)?(\d+(?:\.\d+)*)[^/]*$/.exec(formatImage(each))?.[1]?.split('.').map(Number),
  )
  const at = own.findIndex((part, index) => part !== other[index])
  return at >= 0 && (own[at] ?? 0) < (other[at] ?? 0)
}
