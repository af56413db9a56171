import { Component } from 'preact'
import { formatCount, formatList } from '../../ui/index.ts'
import { LABELLED_COLUMNS, layOutComb, type Cell, type CombSize } from './comb.ts'

/** A cell with the gap around it, in the units of the drawing. */
const WIDTH = 48
const HEIGHT = 55.4
/** A hexagon with round corners around the origin. */
const HEXAGON =
  'M-3-24.3q3-1.7 6 0L19.5-14.7q3 1.7 3 5.2V9.5q0 3.5-3 5.2L3 24.3q-3 1.7-6 0L-19.5 14.7q-3-1.7-3-5.2V-9.5q0-3.5 3-5.2z'
const LINE_HEIGHT = 11

interface HoneycombProps extends CombSize {
  /** A hole is an empty cell. */
  readonly cells: readonly (Cell | undefined)[]
  /** Without its cells, the comb still has its size, and its description for screen readers. */
  readonly drawsCells: boolean
}

/** Draws the tasks of one node. Cells stay in the document when their task ends, so CSS can fill and empty them. */
export class Honeycomb extends Component<HoneycombProps> {
  /** With thousands of tasks, only the combs that have changed are drawn again. */
  override shouldComponentUpdate(next: HoneycombProps): boolean {
    return JSON.stringify(next) !== JSON.stringify(this.props)
  }

  override render({ cells, columns, rows, drawsCells }: HoneycombProps) {
    const tasks = cells.filter((cell) => cell !== undefined)
    const names = formatList([...new Set(tasks.map(({ service }) => service))], 12)
    const width = columns * WIDTH
    const height = (0.75 * rows + 0.25) * HEIGHT
    return (
      <svg
        class="comb"
        viewBox={`${-width / 2} ${-height / 2} ${width} ${height}`}
        role="img"
        aria-label={`${formatCount(tasks.length, 'task')}${names && ` of ${names}`}`}
      >
        {drawsCells &&
          layOutComb({ columns, rows }).map(({ x, y }, place) =>
            drawCell(cells[place], x, y, columns <= LABELLED_COLUMNS),
          )}
      </svg>
    )
  }
}

function drawCell(cell: Cell | undefined, x: number, y: number, isLabelled: boolean) {
  const lines = isLabelled ? (cell?.label ?? []) : []
  const top = (-(lines.length - 1) * LINE_HEIGHT) / 2
  return (
    <g
      class={cell ? `cell ${cell.look} shade-${cell.shade}` : 'cell'}
      transform={`translate(${x * WIDTH} ${y * WIDTH})`}
      data-task={cell?.taskId}
      data-service={cell?.service}
    >
      <path class="honey" d={HEXAGON} style={{ clipPath: `inset(${100 - 100 * (cell?.level ?? 0)}% 0 0)` }} />
      <path class="wall" d={HEXAGON} />
      {lines.map((line, index) => (
        <text class={index < lines.length - 1 ? 'stack' : undefined} y={top + index * LINE_HEIGHT}>
          {line}
        </text>
      ))}
      {cell?.look === 'trouble' && (
        <text class={isLabelled ? 'sign' : 'sign large'} y={isLabelled ? top - LINE_HEIGHT - 1 : 0}>
          !
        </text>
      )}
    </g>
  )
}
