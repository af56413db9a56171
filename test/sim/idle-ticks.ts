/**
 * Skips most of Raft's ticks while they would only exchange heartbeats. For Raft, this is a clock that runs slowly for
 * a while, which it must tolerate anyway. The timers of all other code keep their times.
 */
import type { Clock, Timer } from '../../src/shared/base/clock.ts'

/** So many ticks become one. This is also how late Raft notices a fault, so it stays well below an election timeout. */
const IDLE_TICKS = 8

/** Returns a clock whose intervals are longer while `isIdle` returns true. */
export function skipIdleTicks(clock: Clock, isIdle: () => boolean): Clock {
  return {
    ...clock,
    every(periodMs, action) {
      let isCleared = false
      const tick = (): void => {
        // A paused machine may have queued this tick before the timer was cleared.
        if (isCleared) return
        timer = clock.after(isIdle() ? IDLE_TICKS * periodMs : periodMs, tick)
        action()
      }
      let timer: Timer = clock.after(periodMs, tick)
      return {
        clear() {
          isCleared = true
          timer.clear()
        },
      }
    },
  }
}
