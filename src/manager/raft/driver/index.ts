/**
 * The driver of a Raft node: connects core, log, transport, timers and state machine.
 *
 * Messages are sent without waiting for the disk, unless they promise something that must be on disk. Inputs that
 * arrive during a write share the next write. Entries are applied in order, each once. Every proposal and read is
 * completed or rejected within its timeout.
 *
 * The caller must call `start` first, terminate the process on `onFatal`, and call `stop` at the end.
 */
export { RaftDriver } from './driver.ts'
export type { Applier } from './applier.ts'
export { MAX_PROPOSAL_BYTES, type DriverComponents, type DriverSettings } from './options.ts'
