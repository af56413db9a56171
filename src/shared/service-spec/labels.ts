/** Labels of services that accept only certain words. */

/**
 * The label that controls automatic moves. Its values are:
 * - `never`, on a service or a volume: the volume does not move automatically.
 * - `cache`, on a service: its tasks may always leave their data behind.
 * - `empty`, on a service: its tasks may leave their data behind once. See leaving.ts.
 */
export const MOVE_LABEL = 'essaim.volume.move'

/** With the value `never`, the tasks of a service are not moved for memory, nor rebalanced. */
export const TASK_MOVE_LABEL = 'essaim.task.move'

/**
 * The service label that controls restore points. With `off`, the service's volumes get no restore points. With
 * `required`, a release fails if it cannot take a restore point.
 */
export const POINTS_LABEL = 'essaim.restore-points'
