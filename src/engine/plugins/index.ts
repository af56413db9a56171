/**
 * Docker's engine plugins: programs that serve JSON over HTTP. A socket plugin is started by the administrator and
 * found by its file. A managed plugin comes from a registry, and runs in a container of its own (`managed/`).
 *
 * `catalog.ts` finds and calls plugins of both kinds. The other files each implement the protocol of one capability.
 *
 * Guarantees: every call has a timeout and a size limit. Managed plugins keep running while the daemon restarts,
 * and are started again when they end. A managed plugin reaches only the host's files that its privileges name.
 *
 * Callers start the managed plugins before anything that may use them.
 */
export { PluginAuthorization } from './authorization.ts'
export { PluginCatalog } from './catalog.ts'
export { ManagedPlugins, type ManagedPluginOptions } from './managed/plugins.ts'
export { answerIpamQuery } from './networks/cluster-ipam.ts'
export { GlobalDrivers, type GlobalNetwork } from './networks/global.ts'
export { withNetworkPlugins } from './networks/index.ts'
export { volumePlugins } from './volumes.ts'
