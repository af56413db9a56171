/**
 * Trees of files that are addressed by their content, as in git. They carry a project's files from a client to the
 * cluster, and from node to node. docs/design/builds.md describes the design.
 *
 * - `format.ts` defines the objects: the content of a file, or the list of a directory.
 * - `local.ts` turns a directory into objects. It runs on every system on which the `essaim` command runs.
 * - `project.ts` chooses the files of a build or a mount, and `selection.ts` those that a Dockerfile can read.
 * - `transfer.ts` sends the objects that the other side lacks.
 * - `store.ts` keeps the objects of each stack on a node. `../images/checkout.ts` turns them into a directory again.
 *
 * Promises: the store treats every object as hostile. No stack can read, or learn about, the objects of another.
 */
export { TREE_DIGEST, type TreeMember } from './format.ts'
export { LocalTrees, type ScanOptions } from './local.ts'
export { BLOCK_BYTES, FileStore, type FileStoreOptions, type StackFiles } from './store.ts'
export { joinChunks, sendTree, type ObjectSource } from './transfer.ts'
