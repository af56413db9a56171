/**
 * The evaluation of each node for one service version, by the node's row.
 *
 * Stored in arrays instead of one object per node. A cluster may have ten thousand nodes and a thousand services with
 * their own lists. Garbage collection of ten million small objects would take longer than filling them in.
 */
import { NOWHERE, type Places } from './heap.ts'

/** Value in `refusedBy` if the node can run the task, as `firstRefusal` returns it. */
export const ACCEPTED = -1

export class Verdicts {
  /** Number of rows with space in the arrays. */
  readonly length: number
  /** Index of the check that refuses the node, or ACCEPTED. */
  readonly refusedBy: Int16Array
  /** Number of tasks of the service on the node at the last update. */
  readonly tasks: Int32Array
  /** Recent failures of the service version; 0 below the limit. */
  readonly failures: Uint8Array
  readonly scores: Float64Array
  /** Position of the node in its heap of candidates. */
  readonly places: Places

  constructor(length: number) {
    this.length = length
    this.refusedBy = new Int16Array(length)
    this.tasks = new Int32Array(length)
    this.failures = new Uint8Array(length)
    this.scores = new Float64Array(length)
    this.places = new Array<number>(length).fill(NOWHERE)
  }

  /** Sorts failing nodes last, then by score, then by how long the node is known. */
  readonly comesBefore = (left: number, right: number): boolean =>
    this.ranksBefore(left, this.scores[left] as number, right, this.scores[right] as number)

  /** Compares in the same way, but with the given scores. */
  ranksBefore(left: number, leftScore: number, right: number, rightScore: number): boolean {
    const leftFailures = this.failures[left] as number
    const rightFailures = this.failures[right] as number
    if (leftFailures !== rightFailures) return leftFailures < rightFailures
    return leftScore === rightScore ? left < right : leftScore < rightScore
  }
}
