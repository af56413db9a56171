/**
 * The sandbox for programs that work on hostile files or data. See docs/design/sandbox.md.
 *
 * Promises: the program sees the host's programs and libraries, read-only, and the directories that the caller names. It
 * sees no other file, descriptor or process, and no network unless the caller asks for it. Device files in its mounts
 * cannot be opened. Its system calls are filtered, and it writes no core dump. It ends when essaimd ends.
 *
 * Callers name only directories whose path no container can change, such as the root of a volume. They choose the lowest
 * `Rights` with which the program loses nothing of the data.
 */
export { asUser, READ_FILES, withSysAdmin, WRITE_FILES } from './contract.ts'
export type { FileRights, Rights, SandboxSpec, SandboxMount } from './contract.ts'
export { openAlone, ownDirectory } from './directories.ts'
export { prepareSandbox } from './launcher.ts'
export { canAnyUserRunNode, NODE_MOUNTS } from './host-files.ts'
export { chooseRights, openSandboxNamespaces, type FileOwners } from './rights.ts'
export { runConfined, runConfinedToEnd, type ConfinedProgram, type ConfinedRequest } from './run.ts'
