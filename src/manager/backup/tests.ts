/** Decides when the backups of a volume are tested, and which services start on them. Pure. */
import type { RestoreTestPlan, TestedService } from '../../../proto/gen/backup.ts'
import type { BackupRepository, Volume } from '../../../proto/gen/objects.ts'
import { toWaitStart } from '../../shared/base/dates.ts'
import { DATABASES, findServiceDatabase, needsPeers } from '../../shared/service-spec/databases.ts'
import type { ReadView } from '../store/index.ts'
import { isVolumeOf, toUser, trackedMounts } from '../volumes/mounts.ts'
import { tasksOf, usersOf, listBackupUsers, type MountingService } from './coverage.ts'
import { toReader } from './reader.ts'

const HOUR_MS = 3_600_000
const TEST_PERIOD_MS = 7 * 24 * HOUR_MS
/** The first backups of other volumes go first. */
const FIRST_TEST_MS = HOUR_MS
/** By then there is a newer backup. */
const AFTER_FAILURE_MS = 24 * HOUR_MS
const AFTER_POSTPONING_MS = 6 * HOUR_MS

/** Returns 0 without a backup. */
export function planTest({ backups: [oldest], test, testPostponed }: BackupRepository, nowMs: number): number {
  if (oldest === undefined) return 0
  const plannedMs = test
    ? toWaitStart(test.atMs, nowMs) + (test.error === '' ? TEST_PERIOD_MS : AFTER_FAILURE_MS)
    : oldest.timeMs + FIRST_TEST_MS
  return Math.max(plannedMs, testPostponed ? toWaitStart(testPostponed.atMs, nowMs) + AFTER_POSTPONING_MS : 0)
}

/** Returns the known databases and the services with a restore command that use the volumes. */
export function findTestedServices(view: ReadView, volumes: readonly Volume[]): RestoreTestPlan {
  const uses = volumes.flatMap((volume) => listBackupUsers(usersOf(view, volume)).map((user) => ({ user, volume })))
  const byService = new Map(uses.toReversed().map((use) => [use.user.service.id, use]))
  return {
    services: [...byService.values()].flatMap(({ user, volume }) => toTested(view, user, volume, volumes) ?? []),
  }
}

function toTested(
  view: ReadView,
  user: MountingService,
  node: Volume,
  volumes: readonly Volume[],
): TestedService | undefined {
  const { service, slots, policy } = user
  const spec = service.spec?.task
  const server = findServiceDatabase(spec)
  // A node also recognises a database in an image with another name.
  const reported = tasksOf(view, user, node).map(({ status }) => status?.container?.database)
  const kind = server?.database.kind ?? reported.findLast(Boolean) ?? ''
  const database = needsPeers(kind, spec) ? '' : kind
  if (policy.test !== 'true' || (database === '' && policy.dump === undefined)) return undefined
  const mounts = trackedMounts(spec).flatMap((mount) => {
    const found = volumes.find((volume) => isVolumeOf(mount.source, toUser(service, slots[0] ?? 0), volume))
    return found ? { ...mount, name: found.name } : []
  })
  // A scratch volume is mounted as a whole.
  if (policy.dump === undefined && mounts.some(({ volume }) => volume?.subpath)) return undefined
  return {
    reader: toReader(view, user, { id: node.id, nodeId: node.nodeId }, volumes[0]),
    database,
    dataDirectories: server?.directories ?? DATABASES.find((each) => each.kind === kind)?.directories ?? [],
    volumes: Object.fromEntries(
      mounts.flatMap(({ target, name, volume }) => (volume?.subpath ? [] : [[target, name]])),
    ),
  }
}
