/**
 * The states of a node in an upgrade, and how the leader's orders change them. The script `SWITCH` makes the other
 * changes.
 */
import type { Order } from '../shared/api-types/maintenance.ts'

/** The states on the disk. They only move forward, so a search in this order cannot miss a rename. */
export const STORED = [
  'unneeded',
  'prepared',
  'ordered',
  'installing',
  'waiting',
  'kept',
  'sealed',
  'undoing',
  'undone',
] as const

/**
 * `waiting`: the new daemon runs, and the old package returns unless the leader says `keep`. `kept`: it returns if the
 * daemon keeps failing. `sealed`: it returns only by an order, so the feature level may rise.
 */
export type UpgradeState = (typeof STORED)[number] | 'none' | 'preparing' | 'failed'

/** An order has no effect in any other state. So an `install` that arrives after `undo` does nothing. */
export const TRANSITIONS: Readonly<Partial<Record<Order, Partial<Record<UpgradeState, UpgradeState>>>>> = {
  install: { prepared: 'ordered' },
  keep: { waiting: 'kept' },
  seal: { kept: 'sealed' },
  undo: { prepared: 'undone', ordered: 'undone', waiting: 'undoing', kept: 'undoing', sealed: 'undoing' },
}
