/** Follows Raft's leadership: reports the current leader, and runs the leader's loops while this manager leads. */
import { sleep, type Clock } from '../shared/base/clock.ts'
import { messageOf } from '../shared/base/errors.ts'
import { SerialQueue } from '../shared/base/lifecycle.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { RaftNode, RaftStatus } from './raft/contract.ts'
import type { Leadership, LeaderView } from './rpc/index.ts'
import type { LeaderLoop } from './store/index.ts'

/** `here` is true only when the loops may run: all entries of the previous leader are applied. */
function leaderView(status: RaftStatus): LeaderView {
  if (status.role === 'leader') return status.leaderReady ? { here: true } : undefined
  const { leader } = status
  return leader && leader.raftId !== status.raftId
    ? { here: false, nodeId: leader.nodeId, address: leader.address }
    : undefined
}

export function createLeadership(raft: Pick<RaftNode, 'status' | 'onStateChange'>): Leadership {
  return {
    leader: () => leaderView(raft.status()),
    onChange: (listener) => onKeyChange(raft, (status) => JSON.stringify(leaderView(status) ?? null), listener),
  }
}

/** Calls the listener only when the key changes. */
function onKeyChange(
  raft: Pick<RaftNode, 'status' | 'onStateChange'>,
  keyOf: (status: RaftStatus) => string,
  listener: () => void,
): () => void {
  let key = keyOf(raft.status())
  return raft.onStateChange((status) => {
    const next = keyOf(status)
    if (next === key) return
    key = next
    listener()
  })
}

/** Starts the loops in order when this manager becomes the leader. Stops them in reverse order when that ends. */
export class LeaderLoops {
  readonly #loops: readonly LeaderLoop[]
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #queue = new SerialQueue()
  readonly #started: LeaderLoop[] = []
  #shouldRun = false

  constructor(components: { readonly clock: Clock; readonly logger: Logger }, loops: readonly LeaderLoop[]) {
    this.#clock = components.clock
    this.#logger = components.logger
    this.#loops = loops
  }

  /** Resolves when all loops are started or stopped, or when a later call has changed that again. */
  set(leading: boolean): Promise<void> {
    this.#shouldRun = leading
    return this.#queue.run(() => (this.#shouldRun ? this.#startAll() : this.#stopAll()))
  }

  async #startAll(): Promise<void> {
    for (const loop of this.#loops) {
      // The leadership may be lost while a loop starts. The next queued call then stops the loops that run.
      if (!this.#shouldRun) return
      if (this.#started.includes(loop)) continue
      this.#started.push(loop)
      try {
        await loop.start()
      } catch (error) {
        this.#logger.error({ loop: loop.name, error }, 'cannot start a leader loop')
      }
      // Each loop blocks the thread while it reads the whole store at its start. Yield, so that heartbeats are handled.
      await sleep(this.#clock, 0)
    }
  }

  async #stopAll(): Promise<void> {
    for (let loop = this.#started.pop(); loop; loop = this.#started.pop()) {
      try {
        await loop.stop()
      } catch (error) {
        this.#logger.error({ loop: loop.name, error: messageOf(error) }, 'cannot stop a leader loop')
      }
    }
  }
}
