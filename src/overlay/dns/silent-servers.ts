/**
 * Remembers which name servers do not respond, so that not every lookup waits for them.
 *
 * Each container has its own record. Otherwise one could send the others to the second server by asking for slow names,
 * and that server may not know their private names.
 */
import type { Clock } from '../../shared/base/clock.ts'

/** One lost packet must not change the order. */
const MISSES = 2
/** After this time, a silent server has its place again. */
const RETRY_AFTER_MS = 30_000
/** Beyond this, the oldest entry is forgotten. */
const MAX_ENTRIES = 4_096

export class SilentServers {
  readonly #clock: Clock
  /** By container and server, oldest first. */
  readonly #entries = new Map<string, { readonly misses: number; readonly lastMs: number }>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns the servers with the silent ones last. */
  sort(client: string, servers: readonly string[]): readonly string[] {
    const isSilent = (server: string): boolean => {
      const { misses = 0, lastMs = 0 } = this.#entries.get(toKey(client, server)) ?? {}
      return misses >= MISSES && this.#clock.monotonicMs() - lastMs < RETRY_AFTER_MS
    }
    return servers.toSorted((a, b) => Number(isSilent(a)) - Number(isSilent(b)))
  }

  /** Records that one server has responded to a query to which others were silent. */
  record(client: string, responding: string, silent: readonly string[]): void {
    this.#entries.delete(toKey(client, responding))
    for (const server of silent) {
      const key = toKey(client, server)
      const misses = (this.#entries.get(key)?.misses ?? 0) + 1
      this.#entries.delete(key)
      this.#entries.set(key, { misses, lastMs: this.#clock.monotonicMs() })
    }
    const excess = Math.max(0, this.#entries.size - MAX_ENTRIES)
    for (const oldest of this.#entries.keys().take(excess)) this.#entries.delete(oldest)
  }
}

const toKey = (client: string, server: string): string => `${client} ${server}`
