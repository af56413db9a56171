/**
 * Finds the best node for one task with a single pass over the nodes. The result is the same as with the candidate
 * list, which does not need to be built.
 */
import { nodeAttribute } from '../../shared/constraint/index.ts'
import type { NodeEntry, NodeTable } from './node-table.ts'

export interface ScanQuery {
  readonly serviceId: string
  readonly spreadOver: readonly string[]
  accepts(entry: NodeEntry, tasks: number): boolean
  score(entry: NodeEntry, tasks: number): number
  failures(row: number): number
}

interface Best {
  readonly entry: NodeEntry
  readonly path: readonly string[]
  readonly failures: number
  readonly score: number
}

export function scanNodes(table: NodeTable, query: ScanQuery): NodeEntry | undefined {
  const tally = table.tallyOf(query.serviceId)
  const branches = query.spreadOver.length === 0 ? NO_BRANCHES : branchTasks(table, query)
  let best: Best | undefined
  for (const entry of table.entries()) {
    const tasks = tally?.get(entry.row) ?? 0
    if (!query.accepts(entry, tasks)) continue
    const path = pathOf(entry, query.spreadOver)
    const branch = best === undefined ? -1 : compareBranches(path, best.path, branches)
    if (branch > 0) continue
    const failures = query.failures(entry.row)
    const score = query.score(entry, tasks)
    const better =
      best === undefined || branch < 0 || failures < best.failures || (failures === best.failures && score < best.score)
    if (better) best = { entry, path, failures, score }
  }
  return best?.entry
}

const NO_PATH: readonly string[] = []
const NO_BRANCHES: ReadonlyMap<string, number> = new Map()
/** Cannot occur in a label. */
const SEPARATOR = '\0'

function pathOf(entry: NodeEntry, keys: readonly string[]): readonly string[] {
  return keys.length === 0 ? NO_PATH : keys.map((key) => nodeAttribute(key, entry.node) ?? '')
}

/** Returns the number of the service's tasks in each branch of the preferences, by the branch's path. */
function branchTasks(table: NodeTable, { serviceId, spreadOver }: ScanQuery): ReadonlyMap<string, number> {
  const result = new Map<string, number>()
  for (const [row, tasks] of table.tallyOf(serviceId) ?? []) {
    const entry = table.at(row)
    if (entry === undefined) continue
    let prefix = ''
    for (const value of pathOf(entry, spreadOver)) {
      prefix += SEPARATOR + value
      result.set(prefix, (result.get(prefix) ?? 0) + tasks)
    }
  }
  return result
}

/** Returns a negative number if the next task goes to the left branch first. */
function compareBranches(
  left: readonly string[],
  right: readonly string[],
  tasks: ReadonlyMap<string, number>,
): number {
  let prefix = ''
  for (const [level, value] of left.entries()) {
    const other = right[level] ?? ''
    if (value !== other) {
      const difference = (tasks.get(prefix + SEPARATOR + value) ?? 0) - (tasks.get(prefix + SEPARATOR + other) ?? 0)
      return difference !== 0 ? difference : value < other ? -1 : 1
    }
    prefix += SEPARATOR + value
  }
  return 0
}
