/**
 * The replicated log of the managers. Each entry is stored on a majority of them and applied in the same order
 * everywhere.
 *
 * `createRaftNode` starts a member on its own thread; contract.ts is its interface. Each subdirectory documents its
 * guarantees in `index.ts`: core (the algorithm, pure), log (disk), transport (network), driver (main loop).
 *
 * The caller must never reuse a `raftId`, keep the encryption keys, terminate the process on `onFatal`, and treat
 * `lost-leadership` and `no-quorum` as an unknown outcome.
 */
export type * from './contract.ts'
export { createRaftNode } from './node.ts'
