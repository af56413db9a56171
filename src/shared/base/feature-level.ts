/** Feature levels, which let builds of different versions work in one cluster. */
import { failedPrecondition } from './errors.ts'

/**
 * Feature level of this build, for log entries, snapshots and calls. Raise it by one with each change that an earlier
 * build cannot read, or reads differently.
 *
 * The cluster object holds the level in force. Managers write nothing that needs a higher level. The leader raises the
 * level once every manager supports it, and no `swarm upgrade` is open. After that, an earlier build refuses the log.
 */
export const FEATURE_LEVEL = 14

/**
 * The level of the oldest build that can be in a cluster with this one. Its features need no check. The first leader
 * raises the store of an old disk or backup to this level, and all new log entries have at least this level.
 * Raise it together with the version in deploy/package/debian/essaim/preinst, and with test/kit/previous-commit.ts.
 */
export const OLDEST_LEVEL = 13

/** Below this level, database servers could share their files. A restored backup of a cluster may have such a level. */
export const DATABASES_LEVEL = 7

/** Below this level, users had grants of their own. A restored backup of a cluster may have such a level. */
export const DELEGATION_LEVEL = 10

/** Below this level, a node did not report the volumes of its images. A restored backup may describe such a node. */
export const SLOT_VOLUMES_LEVEL = 10

/** Below this level, no grant was marked for a review. A restored backup of a cluster may have such a level. */
export const GRANT_REVIEWS_LEVEL = 11

/** Below this level, a delegation granted the names of images. A restored backup may have such a level. */
export const IMAGE_REVIEWS_LEVEL = 12

/** From this level on, a backup records whether Redis has saved, and a volume which passwords its database has. */
export const DATABASE_FACTS_LEVEL = 14

/** From this level on, a release records that its timeout is the default one. Earlier managers would drop that. */
export const DEFAULT_TIMEOUT_LEVEL = 14

/** From this level on, tasks record whether a database listens, and whether their own exit ends them. */
export const UNVERIFIED_EXITS_LEVEL = 14

/** From this level on, the cluster remembers the old data of removed volumes, and a node renames it when it returns. */
export const LOST_DATA_LEVEL = 14

/** From this level on, a release records which of its Compose files were named. Earlier managers would drop that. */
export const SOURCE_PATHS_LEVEL = 14

/** From this level on, releases record the progress of a restore point, and the points that could stand in for it. */
export const POINT_PROGRESS_LEVEL = 14

/** From this level on, a release records that a removed stack keeps its secrets for its volumes. */
export const RETAINED_STACKS_LEVEL = 14

/** From this level on, a backup of the cluster's state records a digest, so that later changes are noticed. */
export const SAVED_CHANGES_LEVEL = 14

/** From this level on, a target of alerts has a subscription. Earlier managers would drop it, and send everything. */
export const ALERT_SUBSCRIPTIONS_LEVEL = 14

/** From this level on, nodes and the operations of volumes record the user who has changed or started them. */
export const ACTING_USERS_LEVEL = 14

/**
 * Checks that the cluster supports a feature. Code that sends a request to the leader may have to call this too: a
 * leader with an earlier build does not know the feature, and would drop it instead of refusing it.
 *
 * @param what the feature as a clause: "certificates may last longer than 104 days"
 * @throws failed-precondition `feature-level` while the level in force is below `needed`
 */
export function requireLevel(inForce: number, needed: number, what: string): void {
  if (inForce >= needed) return
  throw failedPrecondition(
    'feature-level',
    `${what} once every manager of the swarm runs this version of Essaim: some still run an earlier one, or an upgrade is not finished (see "essaim status")`,
    { facts: { inForce, needed } },
  )
}

/** Checks the level of another node's build. @throws failed-precondition `node-too-old` */
export function requireSupported(level: number): void {
  if (level >= OLDEST_LEVEL) return
  const message = "this node's version of Essaim is too old for the swarm: install the version that the managers run"
  throw failedPrecondition('node-too-old', message, { facts: { level, oldest: OLDEST_LEVEL } })
}
