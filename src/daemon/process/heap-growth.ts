/**
 * Chooses how often V8 collects garbage, by changing its flags while the process runs.
 *
 * `--optimize-for-size` collects the whole heap after each 10 % of growth. This keeps a small process small, but costs
 * CPU time in two cases:
 * - At start, it adds a quarter to the CPU time. The collections find almost no garbage then, and Node's built-in code
 *   cache is valid only without the flag.
 * - While a large store is filled or changed, it takes half of a manager's CPU time. Creating 20,000 tasks took
 *   8 to 10 s of CPU time with it, and 4 to 5 s without. Scheduling 1,000,000 tasks took 78 s with it, and 21 s
 *   without.
 *
 * For a very large store, V8's default would double the memory. There the limit is 25 % of growth.
 *
 * Buffers lie outside V8's heap. By default, each 64 MB of new buffers cause a collection of the whole heap. With
 * 1,000,000 tasks this blocks the event loop for a second, several times in each snapshot. With
 * `--external-memory-accounted-in-global-limit`, buffers count like objects in the heap. They are then freed together
 * with short-lived objects, long before the whole heap has to be collected.
 *
 * V8 reads these flags at each collection, so a change takes effect immediately.
 */
import { flushCompileCache } from 'node:module'
import { setFlagsFromString } from 'node:v8'
import type { Clock } from '../../shared/base/clock.ts'
import { onBulkTransfer } from '../../shared/base/streams.ts'
import type { StateMachine } from '../../manager/raft/contract.ts'
import type { Store } from '../../manager/store/index.ts'

/** About 10 MB of tasks. Above this, the heap may grow freely. */
const MANY_OBJECTS = 3_000
/** About 200 MB of tasks. Above this, uncollected garbage could soon take another gigabyte. */
const TOO_MANY_OBJECTS = 200_000
/** The previous flags return at this fraction of a limit. This prevents rapid changes. */
const RETURN_FRACTION = 0.5

/** Collects the whole heap after each 10 % of growth. */
export const SMALL = '--optimize-for-size --heap-growing-percent=0 --no-external-memory-accounted-in-global-limit'
/** Lets V8 choose when to collect. */
export const FAST = '--no-optimize-for-size --heap-growing-percent=0 --external-memory-accounted-in-global-limit'
/** Collects the whole heap after each 25 % of growth. */
export const BOUNDED = '--no-optimize-for-size --heap-growing-percent=25 --external-memory-accounted-in-global-limit'

/** By then, a new node has joined its cluster and started its first tasks. */
const STARTED_MS = 60_000

/**
 * For transfers of files, which create many short-lived buffers. V8 frees them in a cheap collection of young objects
 * when they reach about 64 MB. Until then they count as growth of the heap, so a full collection waits until the heap
 * is four times as large. Reading 1 GB from a pipe took 1.5 s of CPU time, and 3.9 s with SMALL.
 */
export const TRANSFER = '--no-optimize-for-size --heap-growing-percent=300'

/** Saves memory in a process that has little to do after its start, except while it transfers files. */
export function keepSmallOnceStarted(clock: Clock): void {
  let isTransferring = false
  const rest = (): void => {
    isTransferring = false
    setFlag(SMALL)
  }
  let timer = clock.after(STARTED_MS, rest)
  onBulkTransfer(() => {
    if (!isTransferring) setFlag(TRANSFER)
    isTransferring = true
    timer.clear()
    timer = clock.after(STARTED_MS, rest)
  })
}

/**
 * Changes V8's flags. Compiled code is valid only with the flags it was compiled with, so the compile cache is written
 * to disk first.
 */
function setFlag(flag: string): void {
  flushCompileCache()
  setFlagsFromString(flag)
}

export class HeapGrowth {
  readonly #setFlag: (flag: string) => void
  /**
   * Undefined until the store is read for the first time. Until then V8's defaults apply. The compile cache from the
   * build needs them, and they do not slow down a restore.
   */
  #flag: string | undefined

  constructor(apply: (flag: string) => void = setFlag) {
    this.#setFlag = apply
  }

  /** Returns a state machine that restores snapshots with the fast flags, because all data it reads stays in memory. */
  restoringFast(machine: StateMachine): StateMachine {
    return {
      ...machine,
      restore: async (chunks, index) => {
        const before = this.#flag
        if (before !== undefined) this.#switchTo(FAST)
        try {
          await machine.restore(chunks, index)
        } finally {
          if (before !== undefined) this.#switchTo(before)
        }
      },
    }
  }

  /** Sets the flags by the size of the store, now and at each commit. Returns a function that ends this. */
  follow(store: Store): () => void {
    const check = (): void => {
      const objects = store.view((view) => view.count('task') + view.count('service') + view.count('release'))
      this.#switchTo(flagFor(objects, this.#flag))
    }
    check()
    return store.onCommit(check)
  }

  #switchTo(flag: string): void {
    if (flag === this.#flag) return
    this.#flag = flag
    this.#setFlag(flag)
  }
}

/** Returns the flags for a number of objects. Between two limits, the current flags stay. */
export function flagFor(objects: number, current: string | undefined): string {
  if (objects >= TOO_MANY_OBJECTS) return BOUNDED
  if (objects >= TOO_MANY_OBJECTS * RETURN_FRACTION && current === BOUNDED) return BOUNDED
  if (objects >= MANY_OBJECTS) return FAST
  return objects < MANY_OBJECTS * RETURN_FRACTION ? SMALL : (current ?? SMALL)
}
