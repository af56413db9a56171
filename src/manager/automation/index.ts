/**
 * Changes services automatically, as their labels request: autoscaling, schedules and image updates.
 *
 * Each of the three has a policy, which is read from the labels (shared/automation), a status in the stored service
 * (status.ts) and a loop. The loops write only services; the orchestrators then create and stop the tasks.
 *
 * The number of replicas and the next run are part of the status, not of the spec. So a deployment or a rollback does
 * not reset them, and a scaling decision never makes a user's update fail with "update out of sequence".
 *
 * The control API must pass every spec to `checkAutomation`, and every changed service through `withStatuses`.
 */
export { Autoscaler } from './autoscaler.ts'
export { ImageUpdater } from './image-updater.ts'
export { checkAutomation } from '../../shared/automation/index.ts'
export { ScheduleLoop, withForcedRun } from './schedule.ts'
export { ignoredReplicas, withOwnReplicas, withStatuses } from './status.ts'
export { TagQueries } from './tag-queries.ts'
export { badLabel, LabelReader, PERIOD, periodMs } from '../../shared/automation/labels.ts'
export { readTimes, type Times } from '../../shared/automation/schedule-policy.ts'
