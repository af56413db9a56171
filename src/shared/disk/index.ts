/**
 * Decides what expires (`retention.ts`), and what a node deletes when it needs disk space (`plan.ts`). Pure.
 * `src/daemon/disk` carries the plans out. See docs/design/memory.md.
 */
export {}
