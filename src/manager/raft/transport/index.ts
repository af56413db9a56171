/**
 * The network between the managers' Raft nodes.
 *
 * The Raft thread has its own listener and port (`raftPort` of each member), separate from the control API. The control
 * API runs on the main thread. If Raft messages passed through it, a garbage collection or a long transaction would
 * delay heartbeats and depose a leader that is only busy. The default port is 7946/tcp: Swarm's guides already open it
 * between nodes for gossip, which Essaim does not need.
 *
 * Each peer has one TLS connection per direction, with frames of many messages (proto/raft.proto). A snapshot uses a
 * separate connection, so that it does not delay heartbeats. Compared with a gRPC stream, this needs an eighth of the
 * CPU time per message, and the thread does not need gRPC's memory.
 *
 * Messages of one peer arrive in order, or not at all. No member can send in the name of another, and only managers of
 * this cluster can connect. The caller must tolerate lost messages and call `stop`.
 */
export type { SnapshotSink, Transport } from './contract.ts'
export { createTcpTransport } from './tcp.ts'
