/**
 * Membership of the cluster: the handlers for the cluster object and for nodes, joining and leaving the Raft group, and
 * the loop that applies desired roles.
 *
 * - A demotion or removal is refused, before anything is written, if the Raft group would lose its quorum or its last
 *   member.
 * - A leader that is demoted first transfers the leadership. The next leader continues with the store as its only
 *   input.
 * - A Raft id is never reused. A manager that lost its log returns with a new id.
 *
 * The handlers run only on the leader (see rpc/authorisation.ts). `createRoleManager` creates a loop of the leader.
 */
export { checkSpec, createClusterHandlers } from './cluster-handlers.ts'
export { completeSpec, newCluster, newFirstNode } from './cluster-objects.ts'
export { createMembershipHandlers } from './joins.ts'
export { createNodeHandlers } from './node-handlers.ts'
export { createRoleManager } from './role-manager.ts'
export { planHandover, planRoles } from './role-plan.ts'
export { demotionRefusal, removalKeepsQuorum, removalRefusal } from './safeguards.ts'
export { writeRole } from './roles.ts'
