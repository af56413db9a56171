/** Feature levels, which let builds of different versions work in one cluster. */
import { failedPrecondition } from './errors.ts'

/**
 * Feature level of this build, for log entries, snapshots and calls. Raise it by one with each change that an earlier
 * build cannot read, or reads differently.
 *
 * The cluster object holds the level in force. Managers write nothing that needs a higher level. The leader raises the
 * level once every manager supports it, and no `swarm upgrade` is open. After that, an earlier build refuses the log.
 */
export const FEATURE_LEVEL = 9

/** The level of the oldest build that can be in a cluster with this one. What it supports needs no check. */
export const OLDEST_LEVEL = 7

/**
 * Needed for the causes of tasks, updates and releases, and `ReleaseStep.lost_dependency`, which an earlier build
 * drops.
 */
export const CAUSES_LEVEL = 8

/** Needed for `NodeStatus.conditions`, and for all that the managers do about them. */
export const CONDITIONS_LEVEL = 9
/** Needed for estimates, for moves and evictions under memory pressure, and for the setting that turns those off. */
export const ESTIMATES_LEVEL = 9
/** Needed for `HttpService.stage`. An earlier leader would take the counts of a stage for those of a task. */
/**
 * Needed for `HttpService.stage`, which an earlier leader misreads, and for `TaskLinks` and `Handover`, which it drops.
 */
export const WHOLE_STACK_LEVEL = 9
/** Needed for `Release.accepted_risks`, which an earlier build drops. */
export const CONSENT_LEVEL = 9

/** Needed for the dates in `Meta`, which an earlier build drops. */
export const OBJECT_DATES_LEVEL = 9

/** Needed for `HttpSettings.proxy_protocol_from`, which an earlier build drops. */
export const PROXY_PROTOCOL_LEVEL = 8

/** Needed for `PortConfig.host_address`. An earlier build drops this field, and publishes the port to everybody. */
export const PORT_ADDRESS_LEVEL = 6

/** Below this level, database servers could share their files. A restored backup of a cluster may have such a level. */
export const DATABASES_LEVEL = 7

/**
 * Needed for `DataOrigin`, `PointOrder` and restores from points. A node keeps points only for volumes with an origin.
 */
export const RESTORE_POINTS_LEVEL = 8

/** Needed for `Release.lost_images` and `Backup.bad_link`, which an earlier build drops. */
export const WHOLE_RESTORES_LEVEL = 8

/** Needed for the authors of specs, files, variables, builds and repositories, and for each deployer's own uploads. */
export const AUTHORS_LEVEL = 8

/**
 * Needed for the variables of single env files, for what a release records about its project, and for the questions
 * about that.
 */
export const PROJECTS_LEVEL = 8

/** Needed for `DataPlace`, which an earlier build drops. Without places, no database is checked or upgraded. */
export const DATA_PLACES_LEVEL = 8

/** Needed for `Task.needs_confirmation`, which an earlier build neither keeps nor responds to. */
export const LIFE_CHECKS_LEVEL = 8

/** Needed for `Task.one_off`. An earlier build drops it, and would never end such a task. */
export const RUNS_LEVEL = 8

/**
 * Needed for `Service.joins_volumes`, `Volume.copied_from` and `ReleaseStep.replaced_data`, which an earlier build
 * drops.
 */
export const STACK_VOLUMES_LEVEL = 8

/**
 * Needed for `ImageBuild.lost` and `ReleaseImages.lacks_space`, and for packed layers, which an earlier build would all
 * unpack.
 */
export const SPARE_IMAGES_LEVEL = 8

/** Needed for builds with named contexts, or with only a part of their context. An earlier build would ignore both. */
export const BUILD_CONTEXTS_LEVEL = 8

/**
 * Needed to record which node has supplied a volume's data, and which replicas get no more data. An earlier build drops
 * both.
 */
export const NODE_TRUST_LEVEL = 9

/** Needed to store which volumes of a node have a device or a plugin. An earlier build drops that list. */
export const DEVICE_VOLUMES_LEVEL = 9

/** Needed to ask the leader for the authors of a stack's variables. An earlier build lacks that call. */
export const ACCESS_QUERIES_LEVEL = 9

/** Needed to store what containment has refused, and to contain tasks with the node's time zone or a tmpfs volume. */
export const RESTRICTIONS_LEVEL = 9

/** Needed for contained stacks, and for what nodes report for them. An earlier build drops all of that. */
export const CONTAINMENT_LEVEL = 8

/** Needed for `stack run --at`. An earlier build would run the command on the live data. */
export const EARLIER_DATA_LEVEL = 9

/** Needed for best-effort restore points. An earlier build would let them expire the points of migrations. */
export const CODE_POINTS_LEVEL = 9

/**
 * Needed for restore points that share blocks, and for periodic copies. An earlier build would restore large files as
 * zeros.
 */
export const INCREMENTAL_POINTS_LEVEL = 9

/** Needed for manual restore points, which an earlier build would thin out as periodic ones. */
export const MANUAL_POINTS_LEVEL = 9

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
