/** Feature levels, which let builds of different versions work in one cluster. */
import { failedPrecondition } from './errors.ts'

/**
 * Feature level of this build, for log entries, snapshots and calls. Raise it by one with each change that an earlier
 * build cannot read, or reads differently.
 *
 * The cluster object holds the level in force. Managers write nothing that needs a higher level. The leader raises the
 * level once every manager supports it, and no `swarm upgrade` is open. After that, an earlier build refuses the log.
 */
export const FEATURE_LEVEL = 12

/**
 * The level of the oldest build that can be in a cluster with this one. Its features need no check. A store from an old
 * disk or backup may have a lower level, but gets these features too, so all new log entries have at least this level.
 */
export const OLDEST_LEVEL = 10

/** Needed for replicas that outlive their process: restarts in place, identities and recorded stops. */
export const REPLICAS_LEVEL = 11

/** Below this level, database servers could share their files. A restored backup of a cluster may have such a level. */
export const DATABASES_LEVEL = 7

/** Below this level, users had grants of their own. A restored backup of a cluster may have such a level. */
export const DELEGATION_LEVEL = 10

/** Below this level, a node did not report the volumes of its images. A restored backup may describe such a node. */
export const SLOT_VOLUMES_LEVEL = 10

/** Needed to grant a volume read-only or a port on one address, and to store which grants need a review. */
export const NARROW_GRANTS_LEVEL = 11

/** Needed for releases of some services, or only of images. An earlier build would take them for the whole stack. */
export const PARTIAL_RELEASES_LEVEL = 11

/** A service may have a `Umask`. Older managers would drop it. */
export const UMASK_LEVEL = 11

/** Needed for the recorded versions of a stack's tags, and for the daily check of tags with its setting. */
export const STACK_TAGS_LEVEL = 11

/** Needed for `compose run`. An earlier build would deploy the command's service, and stop a detached command. */
export const COMPOSE_RUN_LEVEL = 11

/** From this level on, an upgrade records the volumes for whose restore points it has waited in vain. */
export const SLOW_POINTS_LEVEL = 11

/** Needed for a seed that has only a manifest. An earlier build would delete all its files without a question. */
export const SEED_MANIFEST_LEVEL = 11

/** From this level on, a release records the files of its read-only mounts. Earlier managers refuse that field. */
export const SHIPPED_LISTING_LEVEL = 11

/** Needed for the attributes of a copied directory. An earlier build would leave their file in the volume. */
export const COPY_ATTRIBUTES_LEVEL = 11

/** Needed for the random name of a seed's record, which an earlier build would not find. */
export const RANDOM_RECORD_NAME_LEVEL = 11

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
