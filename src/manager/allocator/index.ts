/**
 * The allocator. It assigns subnets and VNIs to networks, virtual addresses and published ports to services, and
 * addresses to tasks (NEW → PENDING). Nodes get an ordinal and an ingress gateway address.
 *
 * No address, port, VNI or ordinal is assigned twice, and freed ones are reused last. If a node is unreachable, its
 * tasks keep their addresses until the node reports that they have ended, or is removed. The task reaper keeps these
 * tasks in the store until then. If an allocation fails, the task's status says why, and it is retried when something
 * becomes free. The allocator's record (allocations.ts) depends only on the replicated objects.
 *
 * A port belongs to one service, whoever wrote the spec. Another service that asks for it waits (ports.ts).
 *
 * The addresses of a replica with data belong to its slot, and pass from each of its tasks to the next (slots.ts).
 *
 * A network with an IPAM plugin gets its subnets and addresses from the plugin (plugin-network.ts). No transaction
 * waits for a plugin.
 *
 * Start it only on the leader. When a new cluster object exists, it creates the networks `ingress`, `bridge` and
 * `host`. The control API checks specs beforehand.
 */
export { IpamQueries } from './ipam-queries.ts'
export { createAllocator } from './loop.ts'
export { findIngress } from './networks.ts'
export { needsIngress } from './services.ts'
