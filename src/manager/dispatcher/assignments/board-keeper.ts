/**
 * Keeps a board up to date, and replaces it after a fault.
 *
 * An error may leave the board's counts half updated, and a node may have kept items that the board does not know. So
 * when an omitted object works again or is removed, a new board is built, and each node gets a complete set from it.
 */
import { computeBackoffMs, DEFAULT_BACKOFF } from '../../../shared/base/backoff.ts'
import type { Timer } from '../../../shared/base/clock.ts'
import type { Commit, Store } from '../../store/contract.ts'
import { AssignmentBoard, type BoardCallbacks } from './board.ts'

const WHOLE_BOARD = { part: 'assignments' }

export interface KeeperCallbacks extends Omit<BoardCallbacks, 'onFault'> {
  /** Each session must open a feed of the new board. */
  onReplaced(): void
}

export class BoardKeeper {
  readonly #store: Store
  readonly #callbacks: KeeperCallbacks
  readonly #unsubscribe: () => void
  #board: AssignmentBoard
  /** Set after an error that no object has caused. */
  #isBroken = false
  #timer: Timer | undefined
  #failures = 0

  constructor(store: Store, callbacks: KeeperCallbacks) {
    this.#store = store
    this.#callbacks = callbacks
    this.#board = this.#createBoard()
    this.#unsubscribe = store.onCommit((commit) => this.#apply(commit))
  }

  get board(): AssignmentBoard {
    return this.#board
  }

  stop(): void {
    this.#unsubscribe()
    this.#timer?.clear()
    this.#board.omissions.end()
    this.#store.faults.clear(WHOLE_BOARD)
  }

  #createBoard(): AssignmentBoard {
    return new AssignmentBoard(this.#store, { ...this.#callbacks, onFault: () => this.#scheduleRetry() })
  }

  #apply(commit: Commit): void {
    this.#guard(() => this.#board.apply(commit))
    const { objects } = this.#board.omissions
    if (objects.size === 0 || !commit.changes.some(({ type, object }) => type === 'remove' && objects.has(object.id)))
      return
    this.#timer?.clear()
    this.#timer = undefined
    this.#failures = 0
    this.#scheduleRetry()
  }

  #guard(work: () => void): void {
    try {
      work()
    } catch (error) {
      this.#isBroken = true
      this.#store.faults.record(WHOLE_BOARD, error)
      this.#scheduleRetry()
    }
  }

  #scheduleRetry(): void {
    if (this.#timer !== undefined) return
    this.#failures += 1
    this.#timer = this.#store.clock.after(computeBackoffMs(DEFAULT_BACKOFF, this.#failures), () => {
      this.#timer = undefined
      this.#guard(() => this.#retry())
    })
  }

  #retry(): void {
    if (this.#isBroken || this.#board.retryOmissions()) this.#replace()
    if (this.#board.omissions.isEmpty) this.#failures = 0
    else this.#scheduleRetry()
  }

  #replace(): void {
    const { omissions } = this.#board
    this.#board = this.#createBoard()
    try {
      this.#callbacks.onReplaced()
    } finally {
      omissions.end(this.#board.omissions)
    }
    this.#isBroken = false
    this.#store.faults.clear(WHOLE_BOARD)
  }
}
