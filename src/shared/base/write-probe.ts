/** Finds out whether a file system still stores data, with a real synced write off the main thread. */
import { once } from 'node:events'
import { constants, writeFile } from 'node:fs/promises'
import { Worker } from 'node:worker_threads'
import { endsWithin, type Clock } from './clock.ts'
import { messageOf, systemErrorCode } from './errors.ts'

/** A saturated disk needs some seconds for a synced write. */
const HUNG_AFTER_MS = 15_000
/** Without O_TRUNC, the write needs no new block on most file systems. */
const FLAGS = constants.O_WRONLY | constants.O_CREAT | constants.O_DSYNC
const OPTIONS = { flag: FLAGS, mode: 0o600 }
const CONTENT = 'essaimd rewrites this file to check the disk\n'
/** After this time, the write may only be waiting for a thread of libuv's pool. */
const POOL_TIMEOUT_MS = 5_000
/** Inline, because loading a file may need the disk. */
const THREAD_SCRIPT = "require('node:fs').writeFileSync(...require('node:worker_threads').workerData)"

export interface WriteFailure {
  readonly kind: 'disk-read-only' | 'disk-hung' | 'disk-full'
  readonly detail: string
}

/** Other errors, such as EMFILE, say nothing about the disk. */
const KINDS: Readonly<Record<string, WriteFailure['kind']>> = {
  EROFS: 'disk-read-only',
  EIO: 'disk-read-only',
  ENOSPC: 'disk-full',
  EDQUOT: 'disk-full',
}

export class WriteProbe {
  readonly #clock: Clock
  readonly #file: string
  #pending: { readonly startedMs: number; readonly done: Promise<void> } | undefined
  #poolWrite: Promise<void> | undefined
  #refusal: WriteFailure | undefined
  #readOnlySinceMs: number | undefined

  constructor(clock: Clock, file: string) {
    this.#clock = clock
    this.#file = file
  }

  /** Starts a write unless one is pending, and resolves when it has ended. Never rejects, but hangs with the disk. */
  check(): Promise<void> {
    this.#pending ??= {
      startedMs: this.#clock.monotonicMs(),
      done: this.#write().finally(() => (this.#pending = undefined)),
    }
    return this.#pending.done
  }

  get failure(): WriteFailure | undefined {
    const pendingMs = this.#pending ? this.#clock.monotonicMs() - this.#pending.startedMs : 0
    if (pendingMs < HUNG_AFTER_MS) return this.#refusal
    return { kind: 'disk-hung', detail: `a write to ${this.#file} does not complete` }
  }

  /** For how long no write has completed. Each write that a slow disk completes resets it, and a full disk has 0. */
  get unwritableMs(): number {
    const sinceMs = this.#readOnlySinceMs ?? this.#pending?.startedMs
    return sinceMs === undefined ? 0 : Math.floor(this.#clock.monotonicMs() - sinceMs)
  }

  async #write(): Promise<void> {
    try {
      await this.#writeOnAnyThread()
      this.#refusal = undefined
    } catch (error) {
      const kind = KINDS[systemErrorCode(error) ?? '']
      if (kind !== undefined) this.#refusal = { kind, detail: messageOf(error) }
    }
    if (this.#refusal?.kind === 'disk-read-only') this.#readOnlySinceMs ??= this.#pending?.startedMs
    else this.#readOnlySinceMs = undefined
  }

  /**
   * Work on another disk can occupy the whole pool, and must not make this disk look hung. A thread costs megabytes, so
   * the probe gets its own thread only when the pool is late.
   */
  async #writeOnAnyThread(): Promise<void> {
    this.#poolWrite ??= writeFile(this.#file, CONTENT, OPTIONS).finally(() => (this.#poolWrite = undefined))
    const onPool = this.#poolWrite
    if (await endsWithin(this.#clock, POOL_TIMEOUT_MS, onPool)) return
    try {
      const thread = new Worker(THREAD_SCRIPT, { eval: true, workerData: [this.#file, CONTENT, OPTIONS] })
      await Promise.race([onPool, once(thread, 'exit')])
    } catch (error) {
      if (systemErrorCode(error) !== 'ERR_WORKER_INIT_FAILED') throw error
      await onPool
    }
  }
}
