/** Draws the recorded screens of a terminal as an animated SVG. It uses only CSS, because images run no scripts. */
import type { Span } from '../kit/screen.ts'

export interface Frame {
  readonly rows: readonly (readonly Span[])[]
  /** How long the picture shows it. */
  readonly shownMs: number
}

export const SIZE = { rows: 24, columns: 104 }
const COLUMN_PX = 7.9
const ROW_PX = 18
const BASELINE_PX = 13
const MARGIN_PX = 16
const FRAME_PX = SIZE.rows * ROW_PX
const BACKGROUND = '#1c1b19'
/** The eight colours of ECMA-48, from black to white. */
const PALETTE = [BACKGROUND, '#f0705c', '#7fc97a', '#f0b53c', '#7aa8e6', '#cf8fd6', '#6cc7cf', '#ddd9d0']

/**
 * Returns the SVG file. The frames lie below each other, and move through the window like a film. Readers who have
 * turned animations off see the last one.
 */
export function drawTerminal(frames: readonly Frame[]): string {
  const texts = frames.map(({ rows }) => rows.map((row) => row.map(formatSpan).join('')))
  // Most rows are in many frames.
  const distinct = [...new Set(texts.flat())].filter((text) => text !== '')
  const place = (text: string, row: number): string =>
    text === '' ? '' : `<use href="#r${distinct.indexOf(text)}" y="${row * ROW_PX + BASELINE_PX}"/>`
  const film = texts.map((rows, frame) => rows.map((text, row) => place(text, frame * SIZE.rows + row)).join(''))
  const width = Math.ceil(SIZE.columns * COLUMN_PX) + 2 * MARGIN_PX
  const height = FRAME_PX + 2 * MARGIN_PX
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" xml:space="preserve">
<!-- Written by "npm run recording". -->
<style>
text { font: 13px Menlo, Consolas, 'DejaVu Sans Mono', monospace; fill: #ddd9d0; white-space: pre }
${formatMovement(frames)}
@media (prefers-reduced-motion) { .film { animation: none } }
</style>
<defs>
${distinct.map((text, index) => `<text id="r${index}">${text}</text>`).join('\n')}
</defs>
<rect width="100%" height="100%" rx="8" fill="${BACKGROUND}"/>
<svg x="${MARGIN_PX}" y="${MARGIN_PX}" height="${FRAME_PX}"><g class="film">
${film.join('\n')}
</g></svg>
</svg>
`
}

function formatMovement(frames: readonly Frame[]): string {
  const totalMs = frames.reduce((sum, { shownMs }) => sum + shownMs, 0)
  const move = (frame: number): string => `transform: translateY(${-frame * FRAME_PX}px)`
  const keyframes: string[] = []
  let atMs = 0
  for (const [index, { shownMs }] of frames.entries()) {
    keyframes.push(`${((100 * atMs) / totalMs).toFixed(2)}% { ${move(index)} }`)
    atMs += shownMs
  }
  return `.film { ${move(frames.length - 1)}; animation: film ${totalMs}ms step-end infinite }
@keyframes film { ${keyframes.join(' ')} }`
}

function formatSpan({ text, colour, isBold, isDim }: Span): string {
  const escaped = text.replaceAll('&', '&amp;').replaceAll('<', '&lt;')
  const fill = colour === undefined ? undefined : PALETTE[colour]
  const style = [fill && ` fill="${fill}"`, isBold && ' font-weight="bold"', isDim && ' fill-opacity=".6"']
  return style.some(Boolean) ? `<tspan${style.filter(Boolean).join('')}>${escaped}</tspan>` : escaped
}
