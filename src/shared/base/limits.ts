/**
 * The limits of what the managers accept, where nothing else bounds the work. docs/reference/limits.md lists them.
 * Earlier versions have stored larger values, so the code that acts on a value must cap it too.
 */
import { invalidArgument } from './errors.ts'

export const LIMITS = {
  /** Each task takes about 2 KB of every manager's memory. A job keeps its completed tasks. */
  tasksOfService: 100_000,
  tasksOfCluster: 1_000_000,
  tasksOfSlot: 10_000,
  /** The scheduler evaluates these for each node. */
  constraints: 1_000,
  preferences: 100,
  /** Each is an interface, a name or a mount of every task. */
  networks: 100,
  aliases: 1_000,
  mounts: 1_000,
  files: 1_000,
  /** Each subnet is compared with those of all other networks. */
  subnets: 100,
  trustedProxies: 2_000,
  /** The entries that a manager's log keeps, before and after a snapshot. */
  logEntries: 1_000_000,
  /** The managers add their own fields to a node, a network and the cluster, and must still be able to store them. */
  specBytes: 256 * 1024,
} as const

/**
 * Limit of changes per transaction of the store. Larger ones fail with `transaction-too-large`. The same as in swarm;
 * it keeps the time to apply an entry below a few milliseconds.
 */
export const MAX_TRANSACTION_CHANGES = 200

/**
 * Limit of encoded bytes per transaction of the store. Larger ones fail with `transaction-too-large`. The largest
 * config (1,024,000 bytes) fits.
 */
export const MAX_TRANSACTION_BYTES = 1024 * 1024

export interface Quantity {
  /** Its path in the request. */
  readonly field: string
  /** In the plural, such as `replicas of a service`. */
  readonly what: string
  readonly limit: number
}

/**
 * @param stored the value before the change. One that is beyond the limit may stay, so that other changes still work
 * @throws invalid-argument `limit-exceeded`
 */
export function requireWithinLimit({ field, what, limit }: Quantity, value: number, stored = 0): void {
  if (value <= limit || value === stored) return
  const format = (count: number): string => count.toLocaleString('en-US')
  throw invalidArgument('limit-exceeded', `too many ${what}: ${format(value)}, and the limit is ${format(limit)}`, {
    facts: { field, limit },
  })
}
