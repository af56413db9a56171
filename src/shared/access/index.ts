/**
 * Decides what users may do, and what a delegated stack may contain. Pure.
 *
 * 1. `hasRole` checks the role that an API route requires (`ApiRoute.role`).
 * 2. `toVisible` filters each object for the user (`visible.ts`). The manager's handlers get no other view of the
 *    store, so the filter also covers lists, names, ids and logs.
 * 3. `authorizeChange` and `authorizeAdminChange` check each write to a delegated stack against the stack's grants,
 *    inside its transaction. They see the object as it would be stored, so the same rules apply to every caller, route,
 *    API version and rollback.
 * 4. `authorizeEntry` authorises `exec`, `cp`, `port-forward` and `stack run`, based on the task's spec and volumes.
 * 5. `authorizeServiceStart` and `authorizeTaskStart` check a start that changes no spec.
 *
 * Everything is denied by default: kinds of objects, fields of a service (see `safeRow` in `src/shared/service-spec`),
 * and labels that the cluster acts on. docs/design/access.md explains the rules.
 */
export { findAccount, findDeployer, followsAsDeployer, inStack, isDelegated, listDeployers } from './accounts.ts'
export { listStackAccounts, stackAccountId, withGrantsOf, withPreviews } from './accounts.ts'
export { authorizeAdminChange, authorizeChange, authorizeVariables, type StoreWrite } from './changes.ts'
export { chooseStack, claimObject, claimService } from './claims.ts'
export { findBuildContainment, findHostUse, findTaskContainment, isContained, namesHostGateway } from './containment.ts'
export { credentialOfKey, DEFAULT_KEY_LIFE_MS, describeCredential, isLasting, listCredentials } from './credentials.ts'
export { DEFAULT_RENEWABLE_MS, isInForce, toKeyId, withoutCredentials, type HeldCredential } from './credentials.ts'
export {
  actForStack,
  describeMisfit,
  findAdminsAccess,
  findServiceMisfit,
  listMisfits,
  listServiceMisfits,
  listTaskMisfits,
  type Misfit,
} from './delegation.ts'
export { isSharedImage, authorizeRegistry, loadedName, loadedPrefix } from './images.ts'
export { adviseGrant, formatOptions, PREVIEW_GRANTS, refusal } from './refusals.ts'
export {
  authorizeDumpNode,
  authorizeRestore,
  authorizeRestoredVolume,
  listAssignedNodes,
  listBackedUpNodes,
} from './restores.ts'
export { hasUngrantedHost, listGrantedHosts } from './routes.ts'
export { claimOneOff, authorizeEntry, mayKeepRun, authorizeOneOff, requireEntryPermissions } from './entry.ts'
export { checkResourceLimits, checkSpecSize, checkVolumeLimit } from './limits.ts'
export { findPrefix, listKnownStacks } from './names.ts'
export { keepAdminSettings } from './services.ts'
export { isScaling, withConstraintOf } from './specs.ts'
export { authorizeServiceStart, authorizeTaskStart, findTaskExcess } from './starts.ts'
export { authorizeShell, authorizeVolumeSource } from './tasks.ts'
export { deriveAccount, hasOwnGrants, withoutOwnGrants } from './upgrade.ts'
export {
  ADMIN,
  grantsOf,
  hasRole,
  hasStackLimits,
  isGrantable,
  isStackAccount,
  limitsOf,
  listGrants,
  mayDeploy,
  maySee,
  roleOf,
  validateUserSpec,
  visibleStacks,
} from './users.ts'
export type { WholeStore, Deployer, Grant } from './users.ts'
export { harmlessLabels, toVisible, toVisibleEvent } from './visible.ts'
export { listWideGrants, toGrantKey } from './wide-grants.ts'
