/**
 * The handlers for users, keys, grants and containment. `as-user.ts` runs all other handlers on behalf of a viewer or
 * deployer. See docs/design/access.md.
 */
export {}
