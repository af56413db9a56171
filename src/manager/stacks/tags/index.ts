/**
 * The registry tags of stacks: the calls that read and pull their versions. Releases record versions too, so the rules
 * are in `../releases/model/tags.ts`. See docs/design/tags.md.
 */
export { tagHandlers } from './handlers.ts'
