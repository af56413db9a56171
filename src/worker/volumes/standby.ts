/**
 * Keeps a node that has replicas of replicated volumes ready for their tasks. It fetches their images in advance, and
 * looks for the host paths that they mount. The leader lets a replica take over only when nothing is lacking.
 */
import { TaskNeed, type TaskNeeds } from '../../../proto/gen/replication.ts'
import { parseRegistryAuth } from '../../shared/api-types/registry-auth.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { ignoreNotFound, messageOf } from '../../shared/base/errors.ts'
import { mayHang, runFileJob } from '../../runtime/file-jobs/index.ts'
import type { BlobSource } from '../../runtime/registry/peer-contract.ts'
import type { TaskImages } from '../executor/components.ts'

/** The pause after a failed fetch. Registries limit the number of pulls. */
const FETCH_BACKOFF: BackoffSchedule = { firstMs: 5_000, maxMs: 10 * 60_000 }
/** Checking a path on a file server needs a process, so an existing path is checked only this often. */
const PATH_PERIOD_MS = 30_000

export interface StandbyComponents {
  readonly clock: Clock
  readonly images: { ensure(...request: Parameters<TaskImages['ensure']>): Promise<{ readonly id: string }> }
  /** Returns the nodes that may have an image. */
  peers(ticket: string): readonly BlobSource[]
  /** Called when the report has changed. */
  changed(): void
}

interface Watched {
  need: TaskNeed
  /** Undefined until the first check has a result. */
  problem: string | undefined
  imageId: string | undefined
  isBusy: boolean
  failures: number
  dueMs: number
  readonly dropped: AbortController
}

export class Standby {
  readonly #components: StandbyComponents
  #watched = new Map<string, Watched>()

  constructor(components: StandbyComponents) {
    this.#components = components
  }

  report(): TaskNeeds {
    const items = [...this.#watched.values()].flatMap(({ need: { image, hostPath }, problem }) =>
      problem === undefined ? [] : TaskNeed.create({ image, hostPath, problem }),
    )
    return { items }
  }

  /** Returns true if the image must stay on this node. */
  keeps(imageId: string): boolean {
    return this.#watched.values().some((watched) => watched.imageId === imageId)
  }

  /**
   * Checks each need again, and gives up those that are no longer listed. Call this with every response of the leader.
   */
  follow(needs: readonly TaskNeed[]): void {
    const before = this.#watched
    this.#watched = new Map()
    for (const need of needs) {
      const key = `${need.image} ${need.hostPath}`
      const fresh = { problem: undefined, imageId: undefined, isBusy: false, failures: 0, dueMs: 0 }
      const watched = before.get(key) ?? { need, ...fresh, dropped: new AbortController() }
      watched.need = need
      this.#watched.set(key, watched)
      if (!watched.isBusy) void this.#check(watched)
    }
    for (const [key, { dropped }] of before) if (!this.#watched.has(key)) dropped.abort()
  }

  async #check(watched: Watched): Promise<void> {
    watched.isBusy = true
    try {
      await (watched.need.image === '' ? this.#checkPath(watched) : this.#checkImage(watched))
    } catch (error) {
      watched.failures += 1
      watched.dueMs = this.#components.clock.monotonicMs() + computeBackoffMs(FETCH_BACKOFF, watched.failures)
      this.#set(watched, messageOf(error) || 'failed')
    }
    watched.isBusy = false
  }

  async #checkPath(watched: Watched): Promise<void> {
    const { clock } = this.#components
    const path = watched.need.hostPath
    if (clock.monotonicMs() < watched.dueMs) return
    const isRemote = mayHang(path)
    const kind = await runFileJob('kindOf', path, { mayHang: isRemote, clock })
    watched.dueMs = isRemote ? clock.monotonicMs() + PATH_PERIOD_MS : 0
    this.#set(watched, kind === 'missing' ? 'it does not exist' : '')
  }

  async #checkImage(watched: Watched): Promise<void> {
    const { images, clock } = this.#components
    const { image, registryAuth, ticket } = watched.need
    const { signal } = watched.dropped
    watched.imageId = (await images.ensure(image, { policy: 'never' }).catch(ignoreNotFound))?.id
    if (watched.imageId === undefined) {
      if (clock.monotonicMs() < watched.dueMs) return
      // An image was removed just now. The leader sends the credentials when it knows that.
      const wasPresent = watched.problem === ''
      if (wasPresent || watched.problem === undefined) this.#set(watched, 'fetching it')
      if (wasPresent) return
      const peers = (): readonly BlobSource[] => this.#components.peers(ticket)
      const auth = parseRegistryAuth(registryAuth)
      watched.imageId = (await images.ensure(image, { policy: 'missing', auth, peers, signal })).id
    }
    watched.failures = 0
    this.#set(watched, '')
  }

  #set(watched: Watched, problem: string): void {
    if (watched.problem === problem || watched.dropped.signal.aborted) return
    watched.problem = problem
    this.#components.changed()
  }
}
