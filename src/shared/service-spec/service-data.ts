/** Tells the services that keep data from those that can be replaced at any time. */
import type { Service } from '../../../proto/gen/objects.ts'
import { listDataMounts } from './data-mounts.ts'
import { findServiceDatabase } from './databases.ts'

/** Returns whether a service is a known database, or writes to a volume or a host directory. */
export function hasData({ spec, data }: Pick<Service, 'spec' | 'data'>): boolean {
  if (findServiceDatabase(spec?.task) !== undefined || (data?.places.length ?? 0) > 0) return true
  return listDataMounts(spec?.task).some(({ readOnly, target }) => !readOnly && !target.endsWith('.sock'))
}
