/**
 * Deploys the commits of the repositories that stacks follow. It runs in the leader's essaimd. docs/design/git.md
 * explains the design.
 *
 * - `follower.ts` decides when to look at a repository, and what to do next.
 * - `repository.ts` lists branches and checks commits out. `project/` turns a checkout into the request for a release.
 * - `deploy.ts` sends that request, and `statuses.ts` tells the forge how it has ended.
 *
 * Promises:
 * - Nothing in a repository reaches a file outside its checkout, or holds up essaimd.
 * - Credentials go only to the repository's host, and are written to no disk.
 * - A release gets no permission here that it would not get through the Engine API.
 *
 * The caller passes each change of a source to `Followers.follow` while this node is the leader.
 */
export type { GitComponents, StackReleases } from './contract.ts'
export { Followers } from './follower.ts'
