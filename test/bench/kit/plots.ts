/** Draws the rows of a benchmark as SVG. The background is white, so that a plot is readable on a dark page too. */
import type { Row } from './rows.ts'

const GOOD = '#1f6feb'
const BAD = '#cf222e'
const GREY = '#8c959f'
const WIDTH = 900

function text(x: number, y: number, content: string, anchor = 'start'): string {
  const escaped = content.replaceAll('&', '&amp;').replaceAll('<', '&lt;')
  return `<text x="${x.toFixed(1)}" y="${y.toFixed(1)}" text-anchor="${anchor}">${escaped}</text>`
}

function line(points: readonly (readonly [number, number])[], colour: string, attributes = ''): string {
  const list = points.map(([x, y]) => `${x.toFixed(1)},${y.toFixed(1)}`).join(' ')
  return `<polyline points="${list}" fill="none" stroke="${colour}" ${attributes}/>`
}

function toSvg(height: number, parts: readonly string[]): string {
  const head = `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}" font-family="sans-serif" font-size="12">`
  return [head, '<rect width="100%" height="100%" fill="white"/>', ...parts, '</svg>\n'].join('\n')
}

/** Draws one bar for each row with a ratio, on a logarithmic axis. A bar to the right means that Essaim is better. */
export function plotRatios(all: readonly Row[], peer: string): string {
  const rows = all.flatMap(({ name, ratio }) => (ratio ? [{ name, ratio }] : []))
  const left = 560
  const top = 30
  const step = 20
  const logs = [-1, 1, ...rows.map(({ ratio }) => Math.log2(ratio))]
  const least = Math.min(...logs)
  const most = Math.max(...logs)
  const toX = (ratio: number): number => left + ((Math.log2(ratio) - least) / (most - least)) * (WIDTH - left - 50)
  const height = top + rows.length * step + 10
  return toSvg(height, [
    text(WIDTH - 10, 18, `Times better than ${peer}`, 'end'),
    ...rows.flatMap(({ name, ratio }, index) => {
      const y = top + (index + 0.5) * step
      return [
        text(left - 10, y + 4, name.trim(), 'end'),
        line(
          [
            [toX(1), y],
            [toX(ratio), y],
          ],
          ratio < 1 ? BAD : GOOD,
          'stroke-width="14"',
        ),
        text(toX(Math.max(1, ratio)) + 5, y + 4, String(ratio)),
      ]
    }),
    line(
      [
        [toX(1), top],
        [toX(1), height - 10],
      ],
      GREY,
    ),
  ])
}

/** Draws one panel for each name, with its values over the size of the cluster. Both axes begin at 0. */
export function plotGrowth(rows: readonly Row[]): string {
  const columns = 3
  const width = WIDTH / 3
  const height = 150
  const top = 50
  const series = [...Map.groupBy(rows, ({ name }) => name)]
  const largest = Math.max(...rows.map(({ size }) => size?.share ?? 0))
  const panels = series.flatMap(([name, points], index) => {
    const left = (index % columns) * width + 20
    const bottom = top + (Math.floor(index / columns) + 1) * height - 30
    const highest = Math.max(...points.map(({ value }) => value)) || 1
    const toPoint = ({ value, size }: Pick<Row, 'value' | 'size'>): [number, number] => [
      left + ((size?.share ?? 0) / largest) * (width - 60),
      bottom - (value / highest) * (height - 70),
    ]
    const last = toPoint(points.at(-1)!)
    return [
      text(left, bottom - height + 45, `${name} (${points[0]!.unit})`),
      line(
        [
          [left, bottom - height + 65],
          [left, bottom],
          [left + width - 50, bottom],
        ],
        GREY,
      ),
      line([[left, bottom], last], GREY, 'stroke-dasharray="3"'),
      line(points.map(toPoint), GOOD, 'stroke-width="2"'),
      ...points.flatMap((point) => {
        const [x, y] = toPoint(point)
        return [
          text(x, y - 6, String(point.value), 'middle'),
          text(x, bottom + 14, `${(point.size?.share ?? 0) * 100} %`, 'middle'),
        ]
      }),
    ]
  })
  const { share = 1, label = '' } = rows.at(-1)?.size ?? {}
  const title = text(
    20,
    25,
    `${share * 100} % is ${label}. A cost in proportion to the size would follow the dashed line.`,
  )
  return toSvg(top + Math.ceil(series.length / columns) * height, [title, ...panels])
}
