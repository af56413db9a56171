/** Loads the lines of a search page by page, and follows new ones. */
import { useEffect, useMemo } from 'preact/hooks'
import type { LogLineJson, LogQuery, LogSearchMessage, MissingLogs } from '../../../../src/shared/api-types/logs.ts'
import { api, ApiError } from '../../api.ts'
import { Store, useStore } from '../../data/store.ts'

const PAGE_LINES = 300
/** More would make the page slow. The lines at the other end are dropped. */
const MAX_LINES = 1_500
/** Lines that were written together have one time, and the user may look for any of them. The rest counts as later. */
const MOMENT_LINES = MAX_LINES - 2 * PAGE_LINES
/** New lines are shown at this interval, however fast they come. */
const RENDER_MS = 250
const RETRY_MS = 3_000

export interface LogPage {
  readonly lines: readonly LogLineJson[]
  readonly missing: readonly MissingLogs[]
  readonly isLoading: boolean
  readonly hasEarlier: boolean
  readonly hasLater: boolean
  readonly error?: Error | undefined
}

async function* search(query: LogQuery, signal: AbortSignal): AsyncGenerator<LogSearchMessage> {
  for await (const message of api.lines('GET /logs', {
    query: { ...query },
    signal,
  })) {
    if (message.error !== undefined) throw new Error(message.error)
    yield message
  }
}

/** Lines that were written together have the same time, and a page may end among them. */
const countAt = (lines: readonly LogLineJson[], time: string): number =>
  lines.filter(({ Time }) => Time === time).length

const addNanosecond = (time: string): string =>
  time.replace(/\d{9}(?=Z)/, (nanos) => String(Math.min(Number(nanos) + 1, 999_999_999)).padStart(9, '0'))

class LogFeed {
  readonly page = new Store<LogPage>({ lines: [], missing: [], isLoading: true, hasEarlier: false, hasLater: false })
  readonly #query: LogQuery
  #running = new AbortController()
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(query: LogQuery) {
    this.#query = query
  }

  stop(): void {
    this.#running.abort()
    clearTimeout(this.#timer)
    this.#timer = undefined
  }

  /** Shows the newest lines, and adds new ones. After an interruption, it starts again. */
  follow(): Promise<void> {
    return this.#run(async (signal) => {
      try {
        await this.#follow(signal)
      } catch (error) {
        if (error instanceof ApiError && error.status >= 400 && error.status < 500) throw error
        if (!signal.aborted) this.#change({ error: error as Error, isLoading: false })
      }
      if (signal.aborted) return
      clearTimeout(this.#timer)
      this.#timer = setTimeout(() => void this.follow(), RETRY_MS)
    })
  }

  /** Shows the lines before and after a time, or else the newest ones. */
  showAround(time: string | undefined): Promise<void> {
    return this.#run(async (signal) => {
      const [before, during, after] = await Promise.all([
        this.#read({ ...(time && { until: time }), tail: PAGE_LINES }, signal),
        time === undefined ? [] : this.#read({ since: time, until: addNanosecond(time) }, signal, MOMENT_LINES),
        time === undefined ? [] : this.#read({ since: addNanosecond(time) }, signal),
      ])
      const hasEarlier = before.length >= PAGE_LINES
      const isCut = during.length >= MOMENT_LINES
      const hasLater = isCut || after.length >= PAGE_LINES
      this.#change({ lines: [...before, ...during, ...(isCut ? [] : after)], hasEarlier, hasLater })
    })
  }

  loadEarlier(): Promise<void> {
    return this.#run(async (signal) => {
      const { lines, hasLater } = this.page.value
      const time = lines[0]?.Time ?? ''
      const shown = countAt(lines, time)
      const found = (await this.#read({ until: addNanosecond(time), tail: PAGE_LINES + shown }, signal)).slice(
        0,
        -shown,
      )
      const all = [...found, ...lines]
      const hasEarlier = found.length >= PAGE_LINES
      this.#change({ lines: all.slice(0, MAX_LINES), hasEarlier, hasLater: hasLater || all.length > MAX_LINES })
    })
  }

  loadLater(): Promise<void> {
    return this.#run(async (signal) => {
      const since = this.page.value.lines.at(-1)?.Time ?? ''
      const shown = countAt(this.page.value.lines, since)
      const found = (await this.#read({ since }, signal, PAGE_LINES + shown)).slice(shown)
      this.#append(found)
      this.#change({ hasLater: found.length >= PAGE_LINES })
    })
  }

  async #follow(signal: AbortSignal): Promise<void> {
    let pending = [] as LogLineJson[]
    let isLive = false
    const show = (): void => {
      this.#timer = undefined
      this.#append(pending.splice(0))
    }
    for await (const { Lines = [], Missing, Searched } of search(
      { ...this.#query, tail: PAGE_LINES, follow: true },
      signal,
    )) {
      pending = [...pending, ...Lines].slice(-MAX_LINES)
      if (Missing) this.#addMissing(Missing)
      if (isLive) this.#timer ??= setTimeout(show, RENDER_MS)
      if (!Searched) continue
      isLive = true
      this.#change({
        hasEarlier: pending.length >= PAGE_LINES,
        hasLater: false,
        lines: pending.splice(0),
        isLoading: false,
        error: undefined,
      })
    }
  }

  async #read(range: LogQuery, signal: AbortSignal, count = range.tail ?? PAGE_LINES): Promise<readonly LogLineJson[]> {
    const lines: LogLineJson[] = []
    for await (const { Lines = [], Missing } of search({ ...this.#query, ...range }, signal)) {
      lines.push(...Lines)
      if (Missing) this.#addMissing(Missing)
      if (range.tail === undefined && lines.length >= count) break
    }
    signal.throwIfAborted()
    return lines.slice(0, count)
  }

  /** Aborts the running request, so that only one request changes the page. */
  async #run(work: (signal: AbortSignal) => Promise<void>): Promise<void> {
    this.stop()
    const { signal } = (this.#running = new AbortController())
    this.#change({ isLoading: true, missing: [], error: undefined })
    try {
      await work(signal)
    } catch (error) {
      if (!signal.aborted) this.#change({ error: error as Error })
    }
    if (!signal.aborted) this.#change({ isLoading: false })
  }

  #append(added: readonly LogLineJson[]): void {
    // The lines of a busy node arrive later than newer ones of the others.
    const all = [...this.page.value.lines, ...added].sort((a, b) => Number(a.Time > b.Time) - Number(a.Time < b.Time))
    this.#change({ lines: all.slice(-MAX_LINES), hasEarlier: this.page.value.hasEarlier || all.length > MAX_LINES })
  }

  #addMissing(node: MissingLogs): void {
    this.#change({ missing: [...this.page.value.missing.filter(({ NodeID }) => NodeID !== node.NodeID), node] })
  }

  #change(changes: Partial<LogPage>): void {
    this.page.set({ ...this.page.value, ...changes })
  }
}

/** @param at the time to show, as lines have it. Without it, the newest are shown, and followed unless `isPaused`. */
export function useLogFeed(query: LogQuery, at: string | undefined, isPaused: boolean) {
  const feed = useMemo(() => new LogFeed(query), [JSON.stringify(query), at])
  useEffect(() => () => feed.stop(), [feed])
  useEffect(() => {
    if (at !== undefined || isPaused) {
      // A pause keeps the lines that are shown.
      if (feed.page.value.lines.length === 0) void feed.showAround(at)
      return undefined
    }
    // A browser has few connections, and a hidden tab must not keep one.
    const restart = (): void => (document.hidden ? feed.stop() : void feed.follow())
    restart()
    document.addEventListener('visibilitychange', restart)
    return () => document.removeEventListener('visibilitychange', restart)
  }, [feed, isPaused])
  return { feed, page: useStore(feed.page) }
}
