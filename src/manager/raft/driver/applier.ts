/** The driver's interface to the state machine, which runs on the same thread or behind a message port. */
import type { AppliedEntry } from '../contract.ts'

export interface Applier {
  /**
   * Delivers entries, in order, and calls `done` when they are applied. Responses to proposals are sent later on the
   * same path. So a caller that receives an index finds it applied.
   */
  apply(entries: readonly AppliedEntry[], done: () => void): void
  /** Returns the state as of the last applied entry, which may be older than the last delivered one. */
  snapshot(): Promise<{ readonly index: number; readonly chunks: AsyncIterable<Uint8Array> }>
  restore(chunks: AsyncIterable<Uint8Array>, index: number): Promise<void>
}
