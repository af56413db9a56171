/**
 * Remembers the resources that plugins have allocated for each network and endpoint. Each has a "claim": the list of
 * the calls that release these resources.
 *
 * The same list serves a normal removal, a creation that failed halfway, and the cleanup after a crash or a reboot. It
 * is on disk, one file per network or endpoint, until the plugins have received all its calls.
 */
import { mkdirSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import type { Clock } from '../../../shared/base/clock.ts'
import { removeUnfinishedSync, writeDurablySync } from '../../../shared/base/durable-file.ts'
import { hasCode } from '../../../shared/base/errors.ts'
import type { Faults } from '../../../shared/base/faults.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import { RecordQuarantine, requireIntact } from '../../../shared/base/quarantine.ts'
import { readRecord } from '../../../shared/base/read-state.ts'
import { callPlugin } from '../call.ts'
import type { PluginCatalog } from '../catalog.ts'
import { nothing } from '../shape.ts'

export interface ClaimRelease {
  readonly plugin: string
  readonly method: `${'NetworkDriver' | 'IpamDriver'}.${string}`
  readonly body: object
  /** The request that takes the same pool or address again, for IPAM plugins that store nothing. */
  readonly replay?: { readonly method: string; readonly body: object }
}

export interface Claim {
  /** Id of the network or the endpoint. */
  readonly id: string
  readonly networkId: string
  /** Only for an endpoint. */
  readonly containerId?: string
  /** Only for this node's instance of a network of the cluster. A later instance may get other subnets. */
  readonly subnets?: string
  isComplete: boolean
  /** In the order of acquisition. They are sent from the last to the first. */
  readonly releases: ClaimRelease[]
}

/**
 * Adds a release call to a claim. Where possible, add it before making the call that it undoes. Then a crash between
 * the two leaves nothing allocated permanently.
 */
export type Defer = (release: ClaimRelease) => void

/** A plugin that hangs delays the stop of a container by this time. */
const RELEASE_TIMEOUT_MS = 10_000

function parseClaim(text: string): Claim | undefined {
  const claim = JSON.parse(text) as Claim
  return Array.isArray(claim.releases) ? claim : undefined
}

export class Claims {
  readonly quarantine: RecordQuarantine
  readonly #directory: string
  readonly #logger: Logger
  readonly #claims = new Map<string, Claim>()

  constructor(
    { clock, logger, faults }: { readonly clock: Clock; readonly logger: Logger; readonly faults: Faults },
    directory: string,
  ) {
    this.quarantine = new RecordQuarantine({ clock, logger, faults })
    this.#directory = directory
    this.#logger = logger
  }

  load(): void {
    mkdirSync(this.#directory, { recursive: true, mode: 0o700 })
    removeUnfinishedSync(this.#directory)
    for (const id of readdirSync(this.#directory)) {
      const path = join(this.#directory, id)
      const fix = 'delete it, which may leave an address allocated in the plugin'
      this.quarantine.load(id, { name: 'an allocation of a network plugin', path, fix }, () => {
        const claim = requireIntact(readRecord(path, parseClaim))
        if (claim !== undefined) this.#claims.set(id, claim)
      })
    }
  }

  get isEveryClaimKnown(): boolean {
    return this.quarantine.keys().length === 0
  }

  /** Returns endpoints before networks, which is the order of release. */
  all(): readonly Claim[] {
    const rank = ({ containerId }: Claim): number => (containerId === undefined ? 1 : 0)
    return [...this.#claims.values()].sort((left, right) => rank(left) - rank(right))
  }

  save(claim: Claim): void {
    this.#claims.set(claim.id, claim)
    writeDurablySync(join(this.#directory, claim.id), JSON.stringify(claim))
  }

  /** Sends the claim's calls and forgets it. Throws if a plugin cannot be reached; the remaining calls are kept. */
  async release(claim: Claim, catalog: PluginCatalog): Promise<void> {
    for (const { plugin, method, body } of claim.releases.toReversed()) {
      const { address } = await catalog.find(method.startsWith('Ipam') ? 'ipamdriver' : 'networkdriver', plugin)
      await callPlugin(address, { method, body, reply: nothing, timeoutMs: RELEASE_TIMEOUT_MS }).catch(
        (error: unknown) => {
          if (hasCode(error, 'plugin-method-unknown')) return
          if (!hasCode(error, 'plugin-refused')) throw error
          // Do not retry: the plugin may no longer have the object, and the protocol has no special error for that.
          this.#logger.warn({ plugin, error: error.message }, 'a network plugin refuses a release')
        },
      )
      claim.releases.pop()
      if (claim.releases.length > 0) this.save(claim)
    }
    rmSync(join(this.#directory, claim.id), { force: true })
    this.#claims.delete(claim.id)
  }
}
