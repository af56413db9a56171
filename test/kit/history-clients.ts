/** Concurrent clients of several managers. They record a history for the linearizability check (set-history.ts). */
import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { eventually, type TestHost } from './cluster.ts'
import { configNames } from './config-writer.ts'
import { SetHistory } from './set-history.ts'

/** Short enough that calls are in progress during every fault, and long enough to keep the set small. */
const WRITE_PAUSE_MS = 40
const READ_PAUSE_MS = 150

/** One writer and one reader per host, with their history. */
export class HistoryClients {
  readonly history = new SetHistory()
  readonly #hosts: readonly TestHost[]
  readonly #loops: Promise<void>[] = []
  #stopping = false
  acknowledged = 0

  constructor(hosts: readonly TestHost[]) {
    this.#hosts = hosts
    for (const host of hosts) this.#loops.push(this.#write(host), this.#read(host))
  }

  async #write(host: TestHost): Promise<void> {
    for (let number = 0; !this.#stopping; number += 1) {
      const value = `${host.name}-${number}`
      const addition = this.history.add(value, performance.now())
      const { status, body } = await host.api('POST', '/configs/create', { Name: value, Labels: {}, Data: 'eA==' })
      addition.endMs = performance.now()
      if (status === 201) {
        addition.outcome = 'acknowledged'
        this.acknowledged += 1
      } else if (/does not have a leader/.test(JSON.stringify(body))) addition.outcome = 'refused'
      await delay(WRITE_PAUSE_MS)
    }
  }

  async #read(host: TestHost): Promise<void> {
    while (!this.#stopping) {
      const startMs = performance.now()
      // A failed or truncated list is not an observation.
      const names = await configNames(host).catch(() => undefined)
      if (names !== undefined) this.#note(startMs, names)
      await delay(READ_PAUSE_MS)
    }
  }

  /** Reads through `host` until a read succeeds, and records it. */
  async observe(host: TestHost): Promise<void> {
    let startMs = 0
    const names = await eventually(`the configs of ${host.name}`, () => {
      startMs = performance.now()
      return configNames(host)
    })
    this.#note(startMs, names)
  }

  #note(startMs: number, names: readonly string[]): void {
    assert.equal(new Set(names).size, names.length, 'a config exists twice')
    this.history.observe({
      startMs,
      endMs: performance.now(),
      values: new Set(names.filter((name) => !name.startsWith('large'))),
    })
  }

  /** Resolves once `count` more writes were acknowledged. */
  async progress(count: number): Promise<void> {
    const goal = this.acknowledged + count
    await eventually(`${count} more acknowledged writes`, async () => this.acknowledged >= goal)
  }

  async stop(): Promise<void> {
    this.#stopping = true
    await Promise.all(this.#loops)
    for (const host of this.#hosts) await this.observe(host)
  }
}
