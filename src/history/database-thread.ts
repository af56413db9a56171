/** Calls a `TimelineDatabase` on its own thread, so that a slow disk or query does not delay essaimd. */
import { Worker } from 'node:worker_threads'
import { messageOf, unavailable } from '../base/errors.ts'
import type { TimelineDatabase } from './database.ts'

type Name = keyof TimelineDatabase

export interface DatabaseSettings {
  readonly path: string
  /** Limit for the records as JSON. With its indexes, the file is up to twice as large. */
  readonly maxBytes: number
}

export interface DatabaseCall {
  readonly name: Name
  readonly parameters: readonly unknown[]
}

export interface DatabaseReply {
  readonly result?: unknown
  readonly error?: string
}

/** Further calls fail, for example while the disk hangs. */
const MAX_WAITING_CALLS = 100
const RESOURCE_LIMITS = { maxYoungGenerationSizeMb: 3, maxOldGenerationSizeMb: 256 }

export class DatabaseThread {
  readonly settings: DatabaseSettings
  readonly #url: URL
  /** In the order of the calls, which is also that of the replies. */
  readonly #waiting: ((reply: DatabaseReply) => void)[] = []
  #worker: Worker | undefined

  constructor(url: URL, settings: DatabaseSettings) {
    this.#url = url
    this.settings = settings
  }

  /** Starts the thread if it does not run. @throws unavailable `timeline-failed` */
  async call<N extends Name>(
    name: N,
    ...parameters: Parameters<TimelineDatabase[N]>
  ): Promise<ReturnType<TimelineDatabase[N]>> {
    const { result, error } = await new Promise<DatabaseReply>((resolve) => {
      if (this.#waiting.length >= MAX_WAITING_CALLS) resolve({ error: 'too many calls are waiting for the disk' })
      else {
        ;(this.#worker ??= this.#start()).postMessage({ name, parameters } satisfies DatabaseCall)
        this.#waiting.push(resolve)
      }
    })
    if (error !== undefined) throw unavailable('timeline-failed', `cannot use ${this.settings.path}: ${error}`)
    return result as ReturnType<TimelineDatabase[N]>
  }

  /** SQLite loses nothing that it has confirmed, even without closing the file. */
  async stop(): Promise<void> {
    await this.#worker?.terminate()
  }

  #start(): Worker {
    const worker = new Worker(this.#url, {
      name: 'timeline',
      workerData: this.settings,
      resourceLimits: RESOURCE_LIMITS,
    })
    let error = 'its thread has ended'
    return worker
      .on('message', (reply: DatabaseReply) => this.#waiting.shift()?.(reply))
      .on('error', (thrown) => (error = messageOf(thrown)))
      .on('exit', () => {
        this.#worker = undefined
        for (const resolve of this.#waiting.splice(0)) resolve({ error })
      })
  }
}
