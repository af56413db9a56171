/**
 * Stores the grants of stacks, and which stacks are delegated or contained. `src/shared/access` decides what follows
 * from that, and `../control/access` has the handlers. See docs/design/access.md.
 */
export {}
