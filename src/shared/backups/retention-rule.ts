/** Reads the rule that says how many backups are kept. */
const PERIODS = ['last', 'hourly', 'daily', 'weekly', 'monthly', 'yearly'] as const

export type RetentionPeriod = (typeof PERIODS)[number]
export type RetentionRule = readonly { readonly period: RetentionPeriod; readonly count: number }[]

/** Limits the size of a repository's object in the store. */
const MOST_BACKUPS = 500

export const RETENTION = `counts such as "last=3,daily=7", for ${PERIODS.join(', ')}; ${MOST_BACKUPS} in total at most`

/** Parses a `RETENTION`. Returns undefined for any other text. */
export function parseRetention(text: string): RetentionRule | undefined {
  const parts = text.split(',').map((part) => /^\s*([a-z]+)=([1-9]\d*)\s*$/.exec(part) ?? [])
  if (!parts.every(([, period]) => PERIODS.some((each) => each === period))) return undefined
  const rule = parts.map(([, period, count]) => ({ period: period as RetentionPeriod, count: Number(count) }))
  return rule.reduce((sum, { count }) => sum + count, 0) <= MOST_BACKUPS ? rule : undefined
}
