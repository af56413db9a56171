/** Pauses a machine, as SIGSTOP does. Its events wait, and all run when it resumes. Its wall clock can be set. */
import type { Clock } from '../../src/shared/base/clock.ts'
import type { Transport } from '../../src/manager/raft/transport/index.ts'

export class Stoppable {
  #isStopped = false
  #waiting: (() => void)[] = []
  #clockAheadMs = 0

  get isStopped(): boolean {
    return this.#isStopped
  }

  run(action: () => void): void {
    if (this.#isStopped) this.#waiting.push(action)
    else action()
  }

  /** Like `run`, but before all waiting events, because sockets are read in no particular order. */
  runFirst(action: () => void): void {
    if (this.#isStopped) this.#waiting.unshift(action)
    else action()
  }

  stop(): void {
    this.#isStopped = true
  }

  goOn(): void {
    this.#isStopped = false
    for (const action of this.#waiting.splice(0)) action()
  }

  /** Sets the wall clock. Timers are not affected. */
  setClock(aheadMs: number): void {
    this.#clockAheadMs = aheadMs
  }

  /** Discards the waiting events, because the machine has died. */
  reset(): void {
    this.#isStopped = false
    this.#waiting = []
  }

  clock(clock: Clock): Clock {
    return {
      wallMs: () => clock.wallMs() + this.#clockAheadMs,
      monotonicMs: () => clock.monotonicMs(),
      after: (delayMs, action) => clock.after(delayMs, () => this.run(action)),
      every: (periodMs, action) => {
        // As with a real interval, missed ticks are merged into one.
        let isWaiting = false
        return clock.every(periodMs, () => {
          if (isWaiting) return
          isWaiting = true
          this.run(() => {
            isWaiting = false
            action()
          })
        })
      },
    }
  }

  transport(transport: Transport): Transport {
    return {
      start: (events) =>
        transport.start({
          onMessages: (messages) => this.run(() => events.onMessages(messages)),
          onReachable: (peer) => this.run(() => events.onReachable(peer)),
          onUnreachable: (raftId) => this.run(() => events.onUnreachable(raftId)),
          onRemoved: () => this.run(() => events.onRemoved()),
          openSnapshot: (message) =>
            new Promise((resolve, reject) => this.run(() => void events.openSnapshot(message).then(resolve, reject))),
        }),
      stop: () => transport.stop(),
      setPeers: (peers) => transport.setPeers(peers),
      send: (messages) => transport.send(messages),
      sendSnapshot: (message, open, signal) => transport.sendSnapshot(message, open, signal),
      notifyRemoved: (raftId) => transport.notifyRemoved(raftId),
      isReachable: (raftId) => transport.isReachable(raftId),
      setCredentials: (credentials) => transport.setCredentials(credentials),
      refuseNodes: (nodes) => transport.refuseNodes(nodes),
    }
  }
}
