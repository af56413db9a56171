/** The interface through which the parts of a node offer data for eviction, and request space. */
import type { Space } from '../base/disk-limits.ts'
import type { EvictionPlan, Place, SpareKind } from './plan.ts'

export interface Shortage extends Pick<EvictionPlan, 'minAgeMs' | 'stack'> {
  readonly lackingBytes: number
  readonly space: Space
}

export interface SpareData {
  /**
   * Evicts the least valuable piece, and returns true or its name. Returns false if another call would evict nothing
   * more.
   */
  evictOne(shortage: Shortage): Promise<boolean | string>
  /** Estimates how many bytes eviction could free in total. */
  measure?(): Promise<number> | number
}

export interface Expiry {
  /** A description, such as "the removed volume shop_db". */
  readonly what: string
  /** Periodic points are thinned every minute, so the log shows that only when debugging. */
  readonly reason: 'age' | 'thinning' | 'budget'
}

export interface Evictions {
  /** Within a kind, the data that is registered first is evicted first. @param place default: `root` */
  register(kind: SpareKind, data: SpareData, place?: Place): void
  /** Evicts until the plan is met, as far as that is possible. A deletion that fails is logged and skipped. */
  apply(plan: EvictionPlan): Promise<void>
  /** Deletes data that retention.ts no longer keeps, and logs why. @throws as `remove` */
  expire(expiry: Expiry, remove: () => Promise<void>): Promise<void>
  measure(place: Place): Space
  /** Estimates the bytes that caches and old releases could free. It reads all directories of the build caches. */
  measureSpare(place?: Place): Promise<number>
}
