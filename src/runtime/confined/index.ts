/**
 * The sandbox for programs that process untrusted files or data. See docs/design/sandbox.md.
 *
 * Guarantees:
 * - The program sees the host's programs and libraries, read-only, and the directories that the caller lists.
 * - It sees no other file, file descriptor or process, and has no network unless the caller asks for it.
 * - It cannot open device files in its mounts, its system calls are filtered, and it writes no core dump.
 * - It gets only the memory that the node can spare, and the kernel kills it first.
 * - It is killed when essaimd exits.
 *
 * Callers must list only directories whose paths no container can change, such as the root of a volume. They must
 * choose the lowest privileges with which the program still preserves all data and metadata.
 */
export { asUser, READ_FILES, withSysAdmin, WRITE_FILES } from './contract.ts'
export type { FilePrivileges, SandboxPrivileges, SandboxSpec, SandboxMount } from './contract.ts'
export { openAlone, ownDirectory } from './directories.ts'
export { prepareSandbox } from './launcher.ts'
export { NODE_MIN_MEMORY_BYTES, readSpareMemory, wasKilled } from './memory.ts'
export { canAnyUserRunNode, isInstalled, NODE_MOUNTS } from './host-files.ts'
export { choosePrivileges, openSandboxNamespaces, type FileOwners } from './privileges.ts'
export { runConfined, runConfinedToEnd, type ConfinedProgram, type ConfinedRequest } from './run.ts'
