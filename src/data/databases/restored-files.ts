/** Keeps a restore from replacing the files of a running database with files that its server cannot open. */
import type { DataPlace } from '../../../proto/gen/objects.ts'
import { readPostgresVersion, runFileJob } from '../../runtime/file-jobs/index.ts'
import type { ClusterDisk } from '../../runtime/volume/index.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { DATABASES } from '../../shared/service-spec/databases.ts'
import type { VolumeJob } from '../../worker/volumes/contract.ts'

const ADVICE =
  'to use this data, scale the service to 0, restore, and deploy the version of that time; ' +
  '"essaim stack rollback --data" does all that for a recent release'

/**
 * Checks that the running server could open the staged files of a restore. Inspects the files themselves, because a
 * backup does not record their version.
 *
 * @throws failed-precondition `database-version`
 */
export async function checkRestoredFiles(
  { clock, disk }: { readonly clock: Clock; readonly disk: Pick<ClusterDisk, 'find'> },
  { volume, operation, staged }: VolumeJob,
): Promise<void> {
  const { database, name } = volume
  const isRestore = operation.kind?.$case === 'point' || operation.kind?.$case === 'restore'
  // A restore that belongs to a release is not checked, because the release replaces the server along with its files.
  if (!isRestore || operation.releaseId !== undefined || operation.fenced || database === undefined) return
  const live = disk.find(name)
  const isServed = live
    ? live.isMounted && (await findObstacle(clock, live.path, database)) === undefined
    : volume.needed
  const obstacle = isServed ? await findObstacle(clock, staged.path, database) : undefined
  if (obstacle !== undefined)
    throw failedPrecondition('database-version', `this data of ${name} ${obstacle}; ${ADVICE}`)
}

async function findObstacle(clock: Clock, root: string, place: DataPlace): Promise<string | undefined> {
  const database = DATABASES.find(({ kind }) => kind === place.kind)
  if (database === undefined || database.mayHaveNoFiles) return undefined
  const request = { root, subpath: `./${place.directory}`, files: database.files }
  const found = await runFileJob('findDirectoriesWith', request, { clock, mayHang: false })
  if (!found.includes('.')) return `has no database in ${place.path}, where the running server needs it`
  const version = readPostgresVersion(root, place.directory)
  if (version === place.version) return undefined
  return `is from PostgreSQL ${version}, which the running server of version ${place.version} cannot open`
}
