/**
 * Calls the methods of a database on a thread of its own, so that a slow disk or query does not delay essaimd. A thread
 * costs about 10 MB, so it runs only while it is used.
 */
import { Worker } from 'node:worker_threads'
import { messageOf, unavailable } from '../../shared/base/errors.ts'
import { findBug, reviveBug, type Faults } from '../../shared/base/faults.ts'

export interface DatabaseSettings {
  readonly path: string
}

export interface DatabaseCall {
  readonly name: string
  readonly parameters: readonly unknown[]
}

export interface DatabaseReply {
  readonly result?: unknown
  readonly error?: string
  /** The error itself, if only wrong code can have caused it. */
  readonly bug?: Error | undefined
}

/** For the thread's side. */
export const toFailedReply = (error: unknown): DatabaseReply => ({ error: messageOf(error), bug: findBug(error) })

type Methods<Database> = Record<keyof Database, (...parameters: never[]) => unknown>

/** Further calls fail, for example while the disk hangs. */
const MAX_WAITING_CALLS = 100
const RESOURCE_LIMITS = { maxYoungGenerationSizeMb: 3, maxOldGenerationSizeMb: 256 }

export class DatabaseThread<Database extends Methods<Database>, Settings extends DatabaseSettings = DatabaseSettings> {
  readonly settings: Settings
  readonly #faults: Faults
  readonly #name: string
  readonly #url: URL
  /** In the order of the calls. Replies arrive in the same order. */
  readonly #waiting: ((reply: DatabaseReply) => void)[] = []
  #worker: Worker | undefined
  #wasCalled = false

  /** @param name such as `history` */
  constructor({ faults }: { readonly faults: Faults }, name: string, url: URL, settings: Settings) {
    this.#faults = faults
    this.#name = name
    this.#url = url
    this.settings = settings
  }

  /** Starts the thread if it does not run. @throws unavailable `<name>-failed` */
  async call<N extends keyof Database & string>(
    name: N,
    ...parameters: Parameters<Database[N]>
  ): Promise<ReturnType<Database[N]>> {
    this.#wasCalled = true
    const { result, error, bug } = await new Promise<DatabaseReply>((resolve) => {
      if (this.#waiting.length >= MAX_WAITING_CALLS) resolve({ error: 'too many calls are waiting for the disk' })
      else {
        ;(this.#worker ??= this.#start()).postMessage({ name, parameters } satisfies DatabaseCall)
        this.#waiting.push(resolve)
      }
    })
    if (bug !== undefined) this.#faults.note({ part: `${this.#name} thread` }, reviveBug(bug))
    if (error !== undefined) throw unavailable(`${this.#name}-failed`, `cannot use ${this.settings.path}: ${error}`)
    return result as ReturnType<Database[N]>
  }

  /** Ends the thread unless it has had a call since the previous time. Call this periodically. */
  async stopIfIdle(): Promise<void> {
    if (!this.#wasCalled) await this.release()
    this.#wasCalled = false
  }

  /** Ends the thread unless calls are waiting. */
  async release(): Promise<void> {
    if (this.#waiting.length === 0) await this.stop()
  }

  /** Fails the waiting calls. SQLite loses nothing that it has confirmed, even without closing the file. */
  async stop(): Promise<void> {
    const worker = this.#worker
    this.#forget('its thread has ended')
    await worker?.terminate()
  }

  #forget(error: string): void {
    this.#worker = undefined
    for (const resolve of this.#waiting.splice(0)) resolve({ error })
  }

  #start(): Worker {
    const options = { name: this.#name, workerData: this.settings, resourceLimits: RESOURCE_LIMITS }
    const worker = new Worker(this.#url, options)
    let error = 'its thread has ended'
    return worker
      .on('message', (reply: DatabaseReply) => this.#worker === worker && this.#waiting.shift()?.(reply))
      .on('error', (thrown) => {
        error = messageOf(thrown)
        if (findBug(thrown)) this.#faults.note({ part: `${this.#name} thread` }, thrown)
      })
      .on('exit', () => this.#worker === worker && this.#forget(error))
  }
}
