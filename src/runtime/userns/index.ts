/**
 * Runs containers in user namespaces, where their root user has no privileges on the host
 * (docs/design/containment.md).
 *
 * Promises: on the disk, files always have the owners that containers see. Two stacks never have the same host ids at
 * the same time.
 *
 * Callers: start `UserNamespaces` after the images and volumes, and dispose of each `MappedDirectories`.
 */
export { createUserNamespace, maybeCloneMount, mountWithOwners, readLockedOptions } from './kernel.ts'
export { MappedDirectories, type DirectoryMapping } from './mounts.ts'
export { UserNamespaces, type HeldRemapping, type NamespaceUser } from './namespaces.ts'
export { probeLayers } from './probe.ts'
export type { Remapping } from './remapping.ts'
export {
  accountOf,
  DEFAULT_ACCOUNT,
  freeRange,
  ownerInside,
  ownerOnHost,
  subordinateIds,
  type IdRange,
  type IdRanges,
} from './subordinate-ids.ts'
