/**
 * Derives facts from the objects in the store, so that all loops and the control API read them in the same way.
 *
 * `service-state.ts` has the most common ones. `stack-index.ts` and `published-ports.ts` define indexes, which find
 * objects without listing them all. This directory knows only the store. A rule about tasks belongs in `../task-rules`.
 */
export {}
