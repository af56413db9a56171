import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'
import { compareNames, formatCount } from './format.ts'

/** More rows are shown on request, because thousands make the page slow. */
const PAGE_ROWS = 100

export interface Column<Row> {
  /** '' for a column of buttons. */
  readonly title: string
  readonly cell: (row: Row) => ComponentChildren
  /** Aligns the column to the right, with tabular digits. */
  readonly number?: boolean
  /** Leaves the column out on a phone. */
  readonly wideOnly?: boolean
  /** Lets the user sort by this value. */
  readonly sortBy?: (row: Row) => string | number
}

interface TableProps<Row> {
  /** The name of the table for screen readers. It is unique on its page. */
  readonly label: string
  readonly columns: readonly Column<Row>[]
  readonly rows: readonly Row[]
  readonly rowKey: (row: Row) => string
  /** How many rows are shown before the user asks for more. Default: 100. */
  readonly firstRows?: number
  /** Shown instead of a table without rows. */
  readonly empty?: ComponentChildren
}

interface Order {
  readonly title: string
  readonly sign: 1 | -1
}

const toClass = ({ title, number, wideOnly }: Column<never>): string =>
  `${number || title === '' ? 'number' : ''} ${wideOnly ? 'wide-only' : ''}`

function sortRows<Row>(rows: readonly Row[], sortBy: Column<Row>['sortBy'], sign = 1): readonly Row[] {
  if (sortBy === undefined) return rows
  return rows.toSorted((a, b) => {
    const left = sortBy(a)
    const right = sortBy(b)
    return sign * (typeof left === 'number' ? left - Number(right) : compareNames(left, String(right)))
  })
}

/** Returns the rows with the known ones in their earlier order. A new row stays at its place among them. */
function keepOrder<Row>(rows: readonly Row[], findEarlierIndex: (row: Row) => number | undefined): readonly Row[] {
  const isKnown = (row: Row): boolean => findEarlierIndex(row) !== undefined
  const known = sortRows(rows.filter(isKnown), (row) => findEarlierIndex(row) ?? 0).values()
  return rows.map((row) => (isKnown(row) ? (known.next().value ?? row) : row))
}

/** Shows rows. While the pointer is on them, they do not swap places. */
export function Table<Row>({ label, columns, rows, rowKey, firstRows = PAGE_ROWS, empty }: TableProps<Row>) {
  const [order, setOrder] = useState<Order>()
  const [held, setHeld] = useState<ReadonlyMap<string, number>>()
  const [limit, setLimit] = useState(firstRows)
  if (rows.length === 0 && empty !== undefined) return <>{empty}</>
  const sorted = sortRows(rows, columns.find(({ title }) => title === order?.title)?.sortBy, order?.sign)
  const shown = keepOrder(sorted, (row) => held?.get(rowKey(row))).slice(0, limit)
  const hold = (): void => setHeld(new Map(sorted.map((row, index) => [rowKey(row), index])))
  return (
    <div class="table" role="group" aria-label={label} tabIndex={0}>
      <table aria-label={label}>
        <thead>
          <tr>
            {columns.map((column) => (
              <Heading column={column} order={order} onOrder={setOrder} />
            ))}
          </tr>
        </thead>
        <tbody onPointerEnter={hold} onPointerLeave={() => setHeld(undefined)}>
          {shown.map((row) => (
            <tr key={rowKey(row)}>
              {columns.map((column) => (
                <td class={toClass(column)}>{column.cell(row)}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {rows.length > limit && (
        <button type="button" class="button small" onClick={() => setLimit(limit + PAGE_ROWS)}>
          Show more ({formatCount(rows.length - limit, 'row')} left)
        </button>
      )}
    </div>
  )
}

interface HeadingProps {
  readonly column: Column<never>
  readonly order: Order | undefined
  readonly onOrder: (order: Order) => void
}

function Heading({ column, order, onOrder }: HeadingProps) {
  const { title, sortBy, number } = column
  const sign = order?.title === title ? order.sign : undefined
  // The largest numbers are the interesting ones.
  const next = (sign ?? (number ? 1 : -1)) === 1 ? -1 : 1
  return (
    <th scope="col" class={toClass(column)} aria-sort={sign && (sign === 1 ? 'ascending' : 'descending')}>
      {sortBy ? (
        <button type="button" onClick={() => onOrder({ title, sign: next })}>
          {title}
        </button>
      ) : (
        title || <span class="visually-hidden">Actions</span>
      )}
    </th>
  )
}
