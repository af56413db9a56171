/**
 * Decides which replicas keep their hostname and addresses, and what their hostnames are. See
 * docs/design/identity.md.
 *
 * The scheduler calls `chooseHostname` in the transaction that assigns a task. The allocator owns `Service.identities`,
 * and calls `inheritHostname` for data from a container without an identity.
 */
export { chooseHostname, inheritHostname, withHostname, withReplicaHostname } from './hostnames.ts'
export { findLastRun, findSlot, hasIdentity, keepsIdentity, listSlotTasks, MAX_SLOTS, toSlotKey } from './slots.ts'
export { describeSlotAddresses, hasOneDataReplica, listKeptAddresses } from './names.ts'
