/**
 * Stores the settings and state of the repositories that stacks follow. docs/design/git.md explains the design.
 *
 * - `settings.ts` applies a user's change, and drops the credentials when the address changes.
 * - `permissions.ts` decides who may change which setting.
 * - `branches.ts` records the results from the leader's essaimd (src/stacks/git), and assigns previews to branches.
 * - `loop.ts` records the outcomes of releases, and removes previews.
 *
 * Nothing here runs git or waits for the network. Callers must run the handlers on the leader, with the whole store.
 */
export { recordRelease } from './branches.ts'
export { listGitFacts } from './describe.ts'
export { gitHandlers } from './handlers.ts'
export { GitLoop } from './loop.ts'
