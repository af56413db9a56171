/**
 * A client that creates configs with numbered names through one host, one after another, and remembers which were
 * acknowledged.
 */
import type { TestHost } from './cluster.ts'

/** Ends a writer that a test forgot to stop. */
const MAX_WRITES = 20_000

export class ConfigWriter {
  /** Names of configs whose creation the cluster has acknowledged. */
  readonly acknowledged: string[] = []
  readonly refusals: string[] = []
  readonly #host: TestHost
  readonly #prefix: string
  readonly #run: Promise<void>
  #stopping = false

  constructor(host: TestHost, prefix: string) {
    this.#host = host
    this.#prefix = prefix
    this.#run = this.#write()
  }

  /** Resolves with the names acknowledged, once the last call has returned. */
  async stop(): Promise<readonly string[]> {
    this.#stopping = true
    await this.#run
    return this.acknowledged
  }

  async #write(): Promise<void> {
    for (let number = 0; number < MAX_WRITES && !this.#stopping; number += 1) {
      const name = `${this.#prefix}${String(number).padStart(5, '0')}`
      try {
        const { status, body } = await this.#host.api('POST', '/configs/create', {
          Name: name,
          Labels: {},
          Data: Buffer.from(name).toString('base64'),
        })
        if (status === 201) this.acknowledged.push(name)
        else this.refusals.push(`${status} ${JSON.stringify(body)}`)
      } catch (error) {
        // The host is unreachable, so the write is not acknowledged.
        this.refusals.push(String(error))
        return
      }
    }
  }
}

/** Returns the names of all configs, read through `host`. */
export async function configNames(host: TestHost): Promise<readonly string[]> {
  const { status, body } = await host.api('GET', '/configs')
  if (status !== 200) throw new Error(`configs of ${host.name}: ${status} ${JSON.stringify(body)}`)
  return (body as readonly { readonly Spec: { readonly Name: string } }[]).map(({ Spec }) => Spec.Name)
}
