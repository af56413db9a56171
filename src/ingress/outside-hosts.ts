/** Keeps the addresses of the servers outside the cluster to which imported routers lead. */
import { lookup } from 'node:dns/promises'
import { isIPv4 } from 'node:net'
import type { Clock } from '../shared/base/clock.ts'
import { messageOf } from '../shared/base/errors.ts'
import type { Faults } from '../shared/base/faults.ts'
import type { Logger } from '../shared/base/logger.ts'
import { ReconcileLoop } from '../shared/base/reconcile-loop.ts'

/** getaddrinfo(3) does not tell how long a response is valid. */
const LOOKUP_PERIOD_MS = 30_000

interface Host {
  /** The last response. It stays while lookups fail, so that a broken DNS server stops no route. */
  addresses: readonly string[]
  /** Why the last lookup failed, or ''. */
  failure: string
}

/** HAProxy runs in a chroot, and cannot use the machine's resolver itself. */
export class OutsideHosts {
  readonly #loop: ReconcileLoop
  readonly #onChange: () => void
  #hosts: ReadonlyMap<string, Host> = new Map()

  constructor(
    components: { readonly clock: Clock; readonly logger: Logger; readonly faults: Faults },
    onChange: () => void,
  ) {
    this.#onChange = onChange
    this.#loop = new ReconcileLoop(components, {
      part: 'lookup of outside servers',
      failed: 'the servers outside the cluster cannot be looked up',
      periodMs: LOOKUP_PERIOD_MS,
      round: (signal) => this.#lookUp(signal),
    })
  }

  /** Sets the hosts to keep up to date. New ones are looked up in the background. */
  follow(hosts: readonly string[]): void {
    const before = this.#hosts
    const names = hosts.filter((host) => !isIPv4(host))
    this.#hosts = new Map(names.map((name) => [name, before.get(name) ?? { addresses: [], failure: '' }]))
    if (names.some((name) => !before.has(name))) this.#loop.kick()
  }

  /** Returns the IPv4 addresses of a host, or none before its first lookup has succeeded. */
  addressesOf(host: string): readonly string[] {
    return isIPv4(host) ? [host] : (this.#hosts.get(host)?.addresses ?? [])
  }

  warnings(): readonly string[] {
    return [...this.#hosts].flatMap(([name, { failure }]) => (failure ? `${name} cannot be looked up: ${failure}` : []))
  }

  /** Does not wait for a running lookup, which cannot be aborted. */
  stop(): void {
    void this.#loop.stop()
  }

  /** Looks up one name at a time, because each lookup blocks a thread that file operations need too. */
  async #lookUp(signal: AbortSignal): Promise<void> {
    for (const [name, host] of this.#hosts) {
      if (signal.aborted) return
      const before = host.addresses.join()
      try {
        host.addresses = (await lookup(name, { family: 4, all: true })).map(({ address }) => address).sort()
        host.failure = ''
      } catch (error) {
        host.failure = messageOf(error)
      }
      if (host.addresses.join() !== before) this.#onChange()
    }
  }
}
