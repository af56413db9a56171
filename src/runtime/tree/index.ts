/**
 * Accesses files in trees that an attacker may control: the root filesystem of a container or image, a volume, an
 * unpacked archive. Such a tree can have links to any path, pipes and devices, and it can change at any time.
 *
 * Promises: the kernel resolves every path inside the root (openat2 with RESOLVE_IN_ROOT), so that no symbolic link and
 * no `..` leads out of it. Only regular files are opened, because opening a pipe can block and opening a device can
 * have effects. Everything that is read into memory has a size limit.
 *
 * Callers: open the root by a path that only the host can change. Use descriptors for everything below it. Never
 * convert a descriptor back into a path, because the path may lead elsewhere by then. Close every descriptor that you
 * open. To walk through a tree, or to append names to its path, open it with `sealTree` or `openSealed`.
 */
export { copyEntry, copyTree, type CopyOptions, type Owner } from './copy.ts'
export {
  copyAttributes,
  readIdentity,
  keptAttributes,
  ON_FILE,
  ON_PATH,
  isAcl,
  TAR_ATTRIBUTE_OPTIONS,
} from './attributes.ts'
export { KEPT_ATTRIBUTE } from '../../shared/tar/parser.ts'
export { copyContent, FileWriter, openContent, readAt } from './content.ts'
export { copyExactAttributes, hasSameAttributes } from './exact-attributes.ts'
export { listNames, listTree, statEntry, type FileFacts, type ListedEntry } from './listing.ts'
export { followLinks, resolveInRoot, type Trail } from './links.ts'
export { ENTRIES_PER_BATCH, readEntries, toBytes, toText, within } from './names.ts'
export { closeLater, freeLater, removeEntry, removeWhere } from './remove.ts'
export {
  attributeNames,
  getAttribute,
  linkFile,
  makeNode,
  makeNodeIn,
  nextData,
  OPEN_DIRECTORY,
  OPEN_PATH,
  openInRoot,
  PATH_MAX,
  readLink,
  RESOLVE_BENEATH,
  RESOLVE_NO_SYMLINKS,
  setAttribute,
  setTimes,
  startWriteback,
  type NodeMaker,
} from './syscalls.ts'
export { entriesBelow, openEntry, walk, type TreeEntry } from './walk.ts'
export {
  isEmptyDirectory,
  makeDirectoryInRoot,
  openFileInRoot,
  openDirectoryAt,
  openNewDirectory,
  openTop,
  readAccounts,
  readAccountsOnMount,
  readBytesInRoot,
  readTextInRoot,
  sharedPathOf,
  statInRoot,
  withRoot,
} from './rooted.ts'
export { openSealed, sealTree, type TreeAccess, type SealedTree } from './sealed.ts'
export { deleteTree } from './delete-tree.ts'
