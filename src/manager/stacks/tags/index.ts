/**
 * The registry tags of stacks: the calls that read and pull their versions, and the daily check for newer ones.
 * Releases record versions too, so the rules are in `../releases/model/tags.ts`. See docs/design/tags.md.
 */
export { tagHandlers } from './handlers.ts'
export { TagLoop } from './loop.ts'
