/**
 * Reads the labels for autoscaling, schedules and image updates. `src/manager/automation` acts on these policies, and
 * `compose config -q` checks them without a cluster.
 */
export { checkAutomation } from './policy.ts'
