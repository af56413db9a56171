/** Decides which nodes may run tasks of global services. Pure. */
import type { Service, Node } from '../../../proto/gen/objects.ts'
import { findBlockingCondition } from '../../shared/causes/conditions.ts'
import { belongsOn, takesTasks } from '../placement/index.ts'
import { isLost, isDrained } from './task-life.ts'

export type Eligibility =
  /** New tasks are created there. */
  | 'takes'
  /**
   * Existing tasks stay, but no new ones are created: the node is paused, rebooting, not ready, or cannot start them.
   */
  | 'keeps'
  /** No tasks may run there. */
  | 'excludes'
  /** The node is down or removed, so its tasks cannot be stopped. */
  | 'lost'

/** Returns whether a global service may run on the node. */
export function eligibility(service: Service, node: Node | undefined): Eligibility {
  if (node === undefined || isLost(node)) return 'lost'
  if (service.suspended === true) return 'excludes'
  if (isDrained(node) || !belongsOn(service.spec?.task, node)) return 'excludes'
  return takesTasks(node) && findBlockingCondition(node) === undefined ? 'takes' : 'keeps'
}
