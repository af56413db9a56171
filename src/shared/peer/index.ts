/**
 * Calls between nodes. See docs/design/peer.md.
 *
 * - `identity.ts` decides who is at the other end of a connection, and `authorisation.ts` what it may call. The
 *   manager's control port uses both; Raft uses the first.
 * - `Peers` calls a node by its id, over the node port. It also reaches nodes behind NAT.
 *
 * To add a call, declare it in `calls/`, and register its handler with `onCall` or `onStream`.
 */
export type { CallName, ReplyOf, RequestOf, StreamName } from './calls/index.ts'
export type * from './contract.ts'
export { toShareMs } from './limits.ts'
export { PeerLayer } from './peer-layer.ts'
