/**
 * The repositories that stacks follow, as the store sees them. docs/design/git.md explains the design.
 *
 * - `settings.ts` applies a user's change, and drops credentials with their address. `rights.ts` decides who may change what.
 * - `branches.ts` records what the leader's essaimd has found (src/stacks/git), and gives branches their previews.
 * - `loop.ts` notes how releases have ended, and removes previews.
 *
 * Nothing here runs git or waits for a network. Callers must run the handlers on the leader, with the whole store.
 */
export { recordRelease } from './branches.ts'
export { listGitFacts } from './describe.ts'
export { gitHandlers } from './handlers.ts'
export { GitLoop } from './loop.ts'
