/** Decides which cell of the map shows which task, and how. */
import type { Task } from '../../../../src/shared/api-types/swarm.ts'

export interface Cell {
  readonly taskId: string
  readonly service: string
  /** Such as `shop_web.2`. */
  readonly name: string
  /** One or two short lines. The last one names the service. */
  readonly label: readonly string[]
  /** Tasks of one stack have the same shade. */
  readonly shade: number
  readonly look: 'running' | 'changing' | 'trouble' | 'lost'
  /** How full the cell is, from 0 to 1. */
  readonly level: number
  /** What the task is doing, in words. */
  readonly doing: string
}

export interface CombSize {
  /** Cells in a long row. The first row and every second one have a cell less, so the comb is symmetric. */
  readonly columns: number
  readonly rows: number
}

/** Cells are large enough for a name up to this many columns. */
export const LABELLED_COLUMNS = 5
const MAX_LABELLED_CELLS = 31

/** Returns the size of all combs, given the cells of the fullest node. It changes in steps, so cells seldom move. */
export function planCombSize(cells: number): CombSize {
  const columns = cells <= MAX_LABELLED_CELLS ? LABELLED_COLUMNS : 4 * Math.ceil(Math.sqrt(cells * 1.8) / 4)
  const pairs = Math.ceil((cells - (columns - 1)) / (2 * columns - 1))
  return { columns, rows: 1 + 2 * Math.max(1, pairs) }
}

/** Returns the centres of the cells, in widths of a cell from the middle of the comb. Inner ones come first. */
export function layOutComb({ columns, rows }: CombSize): readonly { readonly x: number; readonly y: number }[] {
  const centres = Array.from({ length: rows }, (_, row) => {
    const length = row % 2 === 0 ? columns - 1 : columns
    const y = ((row - (rows - 1) / 2) * Math.sqrt(3)) / 2
    return Array.from({ length }, (_, column) => ({ x: column - (length - 1) / 2, y }))
  })
  return centres.flat().sort((a, b) => Math.hypot(a.x, 1.1 * a.y) - Math.hypot(b.x, 1.1 * b.y))
}

/**
 * Gives each task a place. A task keeps its place, and a new one takes the first free place. When more than half of
 * a large comb is empty, the tasks move together.
 */
export function assignPlaces(
  previous: readonly (string | undefined)[],
  ids: readonly string[],
): (string | undefined)[] {
  const waiting = new Set(ids)
  const places = previous.map((id) => (id !== undefined && waiting.delete(id) ? id : undefined))
  let free = 0
  for (const id of waiting) {
    while (places[free] !== undefined) free += 1
    places[free] = id
  }
  places.length = places.findLastIndex((id) => id !== undefined) + 1
  return places.length > Math.max(2 * ids.length, 2 * LABELLED_COLUMNS) ? [...ids] : places
}

const LEVELS: Readonly<Record<string, number>> = { preparing: 0.35, ready: 0.5, starting: 0.7, running: 1 }

interface ObservationContext {
  readonly isNodeDown: boolean
  /** The kind of the problem that the task's service has. */
  readonly problem: string | undefined
}

export function describeTask(
  task: Task,
  { isNodeDown, problem }: ObservationContext,
): Pick<Cell, 'look' | 'level' | 'doing'> {
  const { State, Err } = task.Status
  if (isNodeDown) return { look: 'lost', level: 0, doing: 'Its node is down' }
  if (['shutdown', 'remove'].includes(task.DesiredState)) return { look: 'changing', level: 0.3, doing: 'Stopping' }
  if (problem === 'crash-loop') return { look: 'trouble', level: 1, doing: 'Its service keeps crashing' }
  if (State === 'running') return { look: 'running', level: 1, doing: 'Running' }
  if (problem !== undefined) return { look: 'trouble', level: 1, doing: Err ?? `Not running (${State})` }
  return { look: 'changing', level: LEVELS[State] ?? 0.2, doing: Err ?? `Starting (${State})` }
}
