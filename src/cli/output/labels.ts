/** Formats labels for lists: all of them in one column, or a single one by its key (`{{.Label "tier"}}`). */
import type { Cell, Fields } from './listing.ts'

type Labels = Readonly<Record<string, string>> | null | undefined

/** Formats labels as `a=b,c=d`, sorted by key. */
function labelsText(labels: Labels): string {
  return Object.entries(labels ?? {})
    .map(([key, value]) => `${key}=${value}`)
    .sort()
    .join(',')
}

/** Returns the columns `Labels` and `Label`. The header of `Label` is the last part of the label's key. */
export function labelFields<Row>(labelsOf: (row: Row) => Labels): Fields<Row> {
  return {
    Labels: ['LABELS', (row) => labelsText(labelsOf(row))],
    Label: [
      (key) => (key.split('.').at(-1) ?? '').replace(/[-_]/g, ' '),
      (row): Cell =>
        (key) =>
          labelsOf(row)?.[key] ?? '',
    ],
  }
}
