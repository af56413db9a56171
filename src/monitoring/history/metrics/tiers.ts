/** The resolutions in which metrics are kept, and the types of queries and their results. */
import { SAMPLE_MS, type Amounts } from './samples.ts'
import type { SeriesKind } from '../../../shared/api-types/metrics.ts'

export const MINUTE_MS = 60_000
export const HOUR_MS = 60 * MINUTE_MS
export const DAY_MS = 24 * HOUR_MS
export const RETENTION_MS = 30 * DAY_MS

export interface Tier {
  readonly file: string
  readonly stepMs: number
  /**
   * Counts only the time in which the node was measured. So a dead node keeps its last hour, and a wrong clock deletes
   * nothing.
   */
  readonly keepMs: number
}

/** `own` holds this node's measurements, and `copy` a manager's copy for all nodes. Finest first. */
export const TIERS = {
  own: [
    { file: '10s.sqlite', stepMs: SAMPLE_MS, keepMs: DAY_MS },
    { file: '5m.sqlite', stepMs: 5 * MINUTE_MS, keepMs: RETENTION_MS },
    { file: '1h.sqlite', stepMs: HOUR_MS, keepMs: RETENTION_MS },
  ],
  copy: [
    { file: 'copy-1m.sqlite', stepMs: MINUTE_MS, keepMs: HOUR_MS },
    { file: 'copy-1h.sqlite', stepMs: HOUR_MS, keepMs: RETENTION_MS },
  ],
} as const satisfies Record<string, readonly Tier[]>
export type Source = keyof typeof TIERS

export interface TimeRange {
  /** A multiple of `stepMs`. */
  readonly startMs: number
  readonly endMs: number
  /** It divides the step of each tier, or is a multiple of it. */
  readonly stepMs: number
}

export interface SeriesQuery extends TimeRange {
  readonly by: SeriesKind
  /** The name of a service. */
  readonly service?: string | undefined
  readonly stacks?: readonly string[] | undefined
}

/** The part of a node's response that comes from one tier. The layers of a node do not overlap. */
export interface SeriesLayer {
  /** The query's step, or the tier's step if that is longer. */
  readonly stepMs: number
  /** When the node was measuring, and for how long in each step. */
  readonly steps: readonly (readonly [startMs: number, measuredMs: number])[]
  readonly series: readonly {
    readonly name: string
    readonly serviceId: string
    /** Each row is the start of a step, followed by its amounts. */
    readonly rows: readonly Amounts[]
  }[]
}
