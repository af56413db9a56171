/** Formats tables like Docker: each column has the width of its widest cell plus three spaces. */
import { toPlainLines } from '../../shared/base/safe-text.ts'

/** Docker's settings for Go's tabwriter: minimum width 10, padding 3. */
const MIN_WIDTH = 10
const PADDING = 3

/** Formats rows as a table. Columns are at least `minWidth` wide. The last column is not padded. */
export function renderTable(cells: readonly (readonly string[])[], minWidth = MIN_WIDTH): string {
  // Cells quote text that other users have written.
  const rows = cells.map((row) => row.map(toPlainLines))
  const widths: number[] = []
  for (const row of rows) {
    row.forEach((cell, index) => {
      widths[index] = Math.max(widths[index] ?? minWidth, displayWidth(cell) + PADDING)
    })
  }
  return rows
    .map((row) =>
      row
        .map((cell, index) =>
          index === row.length - 1 ? cell : cell + ' '.repeat(Math.max(0, (widths[index] ?? 0) - displayWidth(cell))),
        )
        .join(''),
    )
    .map((line) => `${line}\n`)
    .join('')
}

/** Counts characters, not bytes, because Docker counts runes. */
function displayWidth(cell: string): number {
  return [...cell].length
}
