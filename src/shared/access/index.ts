/**
 * Decides what viewers and deployers may do. Pure.
 *
 * 1. `hasRole` decides by the route (`ApiRoute.role`).
 * 2. `toVisible` decides what the user sees of each object. The manager's handlers get no other view of the store, so
 *    lists, names, ids and logs all follow from it (`visible.ts`).
 * 3. `judgeChange` decides about each object that a call writes, in the transaction that writes it. It sees the object
 *    as it would be stored, so it does not matter which route, API version or rollback has produced it (`changes.ts`).
 * 4. `judgeEntry` decides about `exec`, `cp`, `port-forward` and `stack run`, by the spec and the volumes of the task.
 * 5. `mayAuthorRun` and `mayAuthorReach` decide whether another user, also an admin, may use what a deployer has chosen.
 *
 * Everything that is not allowed here is refused: kinds of objects, fields of a service (see `safeRow` in
 * `src/shared/service-spec`), and labels that the cluster acts on. docs/design/access.md explains the rules.
 */
export {
  ADMIN,
  formatAuthor,
  hasDeployers,
  mayAuthorReach,
  mayAuthorRun,
  mayAuthorWrite,
  recordsAuthors,
  UNKNOWN_AUTHOR,
} from './authors.ts'
export {
  inheritAuthors,
  isAdminsSpec,
  isDeployersSpec,
  listKeptPaths,
  readAuthors,
  withAuthors,
} from './spec-authors.ts'
export {
  isScaling,
  judgeChange,
  judgeVariables,
  keepOffManagers,
  withConstraintOf,
  type StoreWrite,
} from './changes.ts'
export { claimObject, claimService, withoutShortName } from './claims.ts'
export { findBuildContainment, findHostUse, findTaskContainment, isContained, namesHostGateway } from './containment.ts'
export { credentialOfKey, DEFAULT_KEY_LIFE_MS, describeCredential, isLasting, listCredentials } from './credentials.ts'
export { DEFAULT_RENEWABLE_MS, isInForce, toKeyId, withoutCredentials, type HeldCredential } from './credentials.ts'
export { isSharedImage, judgeRegistry, loadedName, loadedPrefix } from './images.ts'
export { judgeDumpNode, judgeRestore, judgeRestoredVolume, listAssignedNodes, listBackedUpNodes } from './restores.ts'
export { listDomainGrants } from './routes.ts'
export { claimOneOff, judgeEntry, judgeOneOff, requireEntryRights } from './entry.ts'
export { judgeResources, judgeSize, judgeVolumeLimit } from './limits.ts'
export { findPrefix, listKnownStacks } from './names.ts'
export { findDeployer, inStack, listStackAccounts, stackAccountId, withGrantsOf, withPreviews } from './stack-grants.ts'
export { imagesIn, judgeShell, judgeVolumeSource } from './tasks.ts'
export {
  grantsOf,
  hasRole,
  isStackAccount,
  limitsOf,
  mayDeploy,
  maySee,
  nameOf,
  PREVIEW_GRANTS,
  refusal,
  roleOf,
  validateUserSpec,
  visibleStacks,
} from './users.ts'
export type { WholeStore, Deployer } from './users.ts'
export { harmlessLabels, toVisible, toVisibleEvent } from './visible.ts'
