/** Records nodes on which tasks of a service version fail repeatedly. Such nodes are chosen last for a while. */

/** Number of failures within the window after which a node is chosen last. */
export const FAILURE_LIMIT = 5
export const FAILURE_WINDOW_MS = 5 * 60_000
/** Limit of service versions. The version whose last failure is oldest is forgotten first. */
const VERSIONS_LIMIT = 1_000

export class FailureLog {
  /** Service version → row → times of the newest failures, at most FAILURE_LIMIT. */
  readonly #versions = new Map<string, Map<number, number[]>>()

  note(version: string, row: number, nowMs: number): void {
    const rows = this.#versions.get(version) ?? new Map<number, number[]>()
    this.#versions.delete(version)
    this.#versions.set(version, rows)
    rows.set(row, [...(rows.get(row) ?? []), nowMs].slice(-FAILURE_LIMIT))
    if (this.#versions.size <= VERSIONS_LIMIT) return
    for (const oldest of this.#versions.keys()) {
      this.#versions.delete(oldest)
      break
    }
  }

  has(version: string): boolean {
    return this.#versions.has(version)
  }

  /**
   * Returns a function for one version that maps a node's row to FAILURE_LIMIT if the node must be chosen last,
   * otherwise to 0.
   */
  of(version: string, nowMs: number): (row: number) => number {
    const rows = this.#versions.get(version)
    if (rows === undefined) return never
    return (row) => {
      const times = rows.get(row)
      if (times === undefined || times.length < FAILURE_LIMIT) return 0
      return (times[0] as number) > nowMs - FAILURE_WINDOW_MS ? FAILURE_LIMIT : 0
    }
  }
}

const never = (): number => 0
