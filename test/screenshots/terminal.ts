/** Draws recorded commands as an animated SVG. It uses only CSS, because browsers run no scripts in images. */

export interface RecordedLine {
  readonly text: string
  /** The time since the previous line. */
  readonly afterMs: number
}

export interface RecordedCommand {
  readonly command: string
  readonly lines: readonly RecordedLine[]
}

interface Row extends RecordedLine {
  readonly kind: 'command' | 'output'
}

const COLUMNS = 100
const ROWS = 20
const COLUMN_PX = 7.9
const ROW_PX = 18
const BASELINE_PX = 13
const MARGIN_PX = 16
const BEFORE_COMMAND_MS = 2500
const LONGEST_WAIT_MS = 450
/** How long the last screen stays before the animation starts again. */
const END_MS = 4000

/** Returns the SVG file. Long waits are shortened. Readers who have turned animations off see the last screen. */
export function drawTerminal(recording: readonly RecordedCommand[]): string {
  const rows = recording.flatMap(toRows).flatMap(wrap)
  const width = Math.ceil(COLUMNS * COLUMN_PX) + 2 * MARGIN_PX
  const height = ROWS * ROW_PX + 2 * MARGIN_PX
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" xml:space="preserve">
<!-- Written by "npm run recording". -->
<style>
rect { fill: #1c1b19 }
text { font: 13px Menlo, Consolas, 'DejaVu Sans Mono', monospace; fill: #ddd9d0; white-space: pre }
.command { fill: #f0b53c; font-weight: bold }
${formatMovement('cover', rows, (printed) => printed)}
${formatMovement('page', rows, (printed) => Math.min(0, ROWS - printed))}
@media (prefers-reduced-motion) { .cover, .page { animation: none } }
</style>
<rect width="100%" height="100%" rx="8"/>
<svg x="${MARGIN_PX}" y="${MARGIN_PX}" height="${ROWS * ROW_PX}"><g class="page">
${rows.map(formatRow).join('\n')}
<rect class="cover" width="100%" height="100%"/>
</g></svg>
</svg>
`
}

/** Returns the CSS that moves a class whenever a row is printed. `toOffset` gets and returns a number of rows. */
function formatMovement(name: string, rows: readonly Row[], toOffset: (printed: number) => number): string {
  const totalMs = rows.reduce((sum, { afterMs }) => sum + afterMs, END_MS)
  const move = (printed: number): string => `transform: translateY(${toOffset(printed) * ROW_PX}px)`
  const frames: string[] = []
  let atMs = -BEFORE_COMMAND_MS
  for (const [index, { afterMs }] of rows.entries()) {
    atMs += afterMs
    frames.push(`${((100 * atMs) / totalMs).toFixed(2)}% { ${move(index + 1)} }`)
  }
  return `.${name} { ${move(rows.length)}; animation: ${name} ${totalMs}ms step-end infinite }
@keyframes ${name} { ${frames.join(' ')} }`
}

function formatRow({ kind, text }: Row, index: number): string {
  const escaped = text.replaceAll('&', '&amp;').replaceAll('<', '&lt;')
  return `<text class="${kind}" y="${index * ROW_PX + BASELINE_PX}">${escaped}</text>`
}

function toRows({ command, lines }: RecordedCommand): readonly Row[] {
  const output = lines.map(({ text, afterMs }): Row => ({
    kind: 'output',
    text,
    afterMs: Math.min(afterMs, LONGEST_WAIT_MS),
  }))
  return [{ kind: 'command', text: `$ ${command}`, afterMs: BEFORE_COMMAND_MS }, ...output]
}

function wrap(row: Row): readonly Row[] {
  if (row.text.length <= COLUMNS) return [row]
  const space = row.text.lastIndexOf(' ', COLUMNS)
  const end = space > 0 ? space + 1 : COLUMNS
  return [{ ...row, text: row.text.slice(0, end) }, ...wrap({ ...row, text: row.text.slice(end), afterMs: 0 })]
}
