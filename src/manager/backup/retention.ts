/** Decides which backups are kept. Pure. The rules mean the same as restic's `--keep-*`, with days in UTC. */
import type { Backup } from '../../../proto/gen/objects.ts'
import type { RetentionPeriod, RetentionRule } from '../../shared/backups/retention-rule.ts'

const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS

/** Each rule keeps the newest backup of its last N periods that have one. */
const PERIODS: Readonly<Record<RetentionPeriod, (ms: number, position: number) => number | string>> = {
  last: (_ms, position) => position,
  hourly: (ms) => Math.floor(ms / HOUR_MS),
  daily: (ms) => Math.floor(ms / DAY_MS),
  // Weeks start on Monday. The first day of 1970 was a Thursday.
  weekly: (ms) => Math.floor((ms / DAY_MS + 3) / 7),
  monthly: (ms) => new Date(ms).toISOString().slice(0, 7),
  yearly: (ms) => new Date(ms).getUTCFullYear(),
}

/** Backups by deployers are kept outside the rule, or a stolen key could push out all others. */
const VOLUME_EXTRAS: RetentionRule = [{ period: 'last', count: 3 }]
/** The backups for changes of the cluster's state. They cover the time since its last daily backup. */
export const STATE_EXTRAS: RetentionRule = [
  { period: 'last', count: 10 },
  { period: 'hourly', count: 24 },
]

/**
 * Adapts a rule for daily backups to hourly ones. It keeps one day of hourly backups in addition, and reaches back as
 * far as before: `last=7` meant a week.
 */
export function withHourly(rule: RetentionRule): RetentionRule {
  const days = rule.filter(({ period }) => period === 'last' || period === 'hourly')
  return [...rule, { period: 'hourly', count: 24 }, ...days.map(({ count }) => ({ period: 'daily', count }) as const)]
}

/**
 * Returns the backups to keep, in the given order: the oldest first. The newest is always kept. The current time plays
 * no part, so neither a wrong clock nor months without a backup delete anything.
 *
 * @param extraRule the rule for extra backups. They also expire once they are older than all that `rule` keeps.
 */
export function selectKept<T extends Pick<Backup, 'timeMs' | 'extra'>>(
  backups: readonly T[],
  rule: RetentionRule,
  extraRule = VOLUME_EXTRAS,
): T[] {
  const regular = applyRule(
    backups.filter(({ extra }) => extra !== true),
    rule,
  )
  const oldestMs = regular.length === 0 ? -Infinity : Math.min(...regular.map(({ timeMs }) => timeMs))
  const extras = backups.filter(({ extra, timeMs }) => extra === true && timeMs >= oldestMs)
  const kept = new Set([...regular, ...applyRule(extras, extraRule), backups.at(-1)])
  return backups.filter((backup) => kept.has(backup))
}

function applyRule<T extends Pick<Backup, 'timeMs'>>(backups: readonly T[], rule: RetentionRule): readonly T[] {
  return rule.flatMap(({ period, count }) => {
    const periods = Map.groupBy(backups.toReversed(), ({ timeMs }, position) => PERIODS[period](timeMs, position))
    return [...periods.values()].slice(0, count).flatMap((each) => each.slice(0, 1))
  })
}
