/** The states of a node in an upgrade, and how the leader's orders change them. The script `SWITCH` makes the other changes. */
import type { Order } from '../api-types/maintenance.ts'

/** The states on the disk. They only move forward, so a search in this order cannot miss a rename. */
export const STORED = ['unneeded', 'prepared', 'ordered', 'installing', 'waiting', 'kept', 'undoing', 'undone'] as const

/** `waiting`: the new daemon runs, and the old package returns unless the leader says `keep`. */
export type UpgradeState = (typeof STORED)[number] | 'none' | 'preparing' | 'failed'

/** An order has no effect in any other state. So an `install` that arrives after `undo` does nothing. */
export const TRANSITIONS: Readonly<Partial<Record<Order, Partial<Record<UpgradeState, UpgradeState>>>>> = {
  install: { prepared: 'ordered' },
  keep: { waiting: 'kept' },
  undo: { prepared: 'undone', ordered: 'undone', waiting: 'undoing', kept: 'undoing' },
}
