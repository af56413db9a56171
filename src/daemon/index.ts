/**
 * Composes all other parts into essaimd. Begin with `parts.ts`, which creates them and lists the order of their start.
 * `wiring/` connects each part with the ones that it needs.
 *
 * - `config/` reads the flags, and `serve-api/` serves the API. `users/` serves it to users, with the audit log.
 * - `manager/` is the manager process, and its supervision by essaimd.
 * - `node/` has the loops that reconcile the node's role, certificate, address and agent.
 * - `conditions/` probes the node's disk, its clock and the start of containers.
 * - `disk/` watches the disk, and deletes as `src/shared/disk` plans.
 * - `status/` collects the nodes' reports for `essaim status`.
 */
export {}
