/** Updates services whose tag points to a new digest. The orchestrator rolls such an update back if it fails. */
import { isDeepStrictEqual } from 'node:util'
import { TaskState, UpdateState, type ImageUpdateStatus, type Service, type Task } from '../../../proto/gen/objects.ts'
import { readDate } from '../../shared/base/dates.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import type { Cleanup } from '../loop/round-loop.ts'
import { containerOf, isAutomationPaused, isBeingReleased, nextSpecVersion } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import { parsePolicies, type ImagePolicy } from '../../shared/automation/policy.ts'
import { isUpdating, PolicyLoop, type Decide, type PolicyLoopComponents } from './policy-loop.ts'
import type { TagQueries } from './tag-queries.ts'
import { withChosenOrder } from '../task-rules/start-first.ts'
import type { SampleFeed } from '../loop/usage.ts'

/** Further checks wait, so that a new leader does not flood a registry. */
const MAX_CONCURRENT_CHECKS = 8
/** Longest pause after a failed check. */
const RETRY_MS = 60_000
/** The registry writes part of the error, and the error is stored and printed on terminals. */
const MAX_ERROR_LENGTH = 300

/** The latest check of a service. */
interface Check {
  /** The result is valid only for this spec: a user's update wins over a check that began before it. */
  readonly specVersion: number
  /** Number of webhook calls before the check began. */
  readonly requests: number
  result?: { readonly atMs: number } & ({ readonly image: string } | { readonly error: string })
}

export class ImageUpdater extends PolicyLoop {
  readonly #registry: Pick<TagQueries, 'digestOf'>
  /**
   * By service id. Only in memory, so that a check without a change writes nothing. A new leader checks immediately.
   */
  readonly #checks = new Map<string, Check>()
  readonly #usage: SampleFeed | undefined
  #checking = 0

  constructor(
    components: PolicyLoopComponents & { readonly registry: Pick<TagQueries, 'digestOf'>; readonly usage?: SampleFeed },
  ) {
    super(components, 'image-updater')
    this.#registry = components.registry
    this.#usage = components.usage
  }

  protected override follow(): readonly Cleanup[] {
    this.#checks.clear()
    return super.follow()
  }

  protected concerns({ spec, imageUpdate }: Service): boolean {
    return imageUpdate !== undefined || parsePolicies(spec).image !== undefined
  }

  protected prepare(ids: ReadonlySet<string>, signal: AbortSignal): Decide {
    if (this.store.view(isAutomationPaused)) return (service) => service
    for (const [id, { specVersion }] of this.#checks)
      if (this.store.view((view) => view.get('service', id))?.specVersion !== specVersion) this.#checks.delete(id)
    // Start with the service that has waited longest, so that a slow registry cannot block the other checks.
    const checkedAtMs = (id: string): number => this.#checks.get(id)?.result?.atMs ?? 0
    for (const id of [...ids].sort((left, right) => checkedAtMs(left) - checkedAtMs(right))) {
      if (this.#checking >= MAX_CONCURRENT_CHECKS) break
      const service = this.store.view((view) => view.get('service', id))
      const policy = parsePolicies(service?.spec).image
      if (service && policy && this.#isDue(service, policy)) void this.#check(service, policy, signal)
    }
    return (service, view) =>
      decideImage(service, this.#checks.get(service.id), view, readDate(this.clock).latestMs, this.#usage)
  }

  #isDue(service: Service, { periodMs }: ImagePolicy): boolean {
    const { requests = 0, answeredRequests = 0 } = service.imageUpdate ?? {}
    const check = this.#checks.get(service.id)
    if (isUpdating(service)) return false
    if (check === undefined) return periodMs !== Infinity || requests > answeredRequests
    if (check.result === undefined || wantsUpdate(service, check)) return false
    const pauseMs = 'error' in check.result ? Math.min(periodMs, RETRY_MS) : periodMs
    return requests > check.requests || this.clock.monotonicMs() - check.result.atMs >= pauseMs
  }

  async #check(service: Service, { tag }: ImagePolicy, signal: AbortSignal): Promise<void> {
    const check: Check = { specVersion: service.specVersion, requests: service.imageUpdate?.requests ?? 0 }
    this.#checks.set(service.id, check)
    this.#checking += 1
    const found = await this.#registry.digestOf(tag, containerOf(service.spec)?.registryAuth ?? '', signal).then(
      (digest) => ({ image: `${tag}@${digest}` }),
      (error: unknown) => ({
        error: `cannot check ${tag}: ${toSafeText(messageOf(error)).slice(0, MAX_ERROR_LENGTH)}`,
      }),
    )
    check.result = { ...found, atMs: this.clock.monotonicMs() }
    this.#checking -= 1
    this.wake()
  }
}

function decideImage(
  service: Service,
  check: Check | undefined,
  view: ReadView,
  nowMs: number,
  usage: SampleFeed | undefined,
): Service {
  if (service.stop !== undefined) return service
  // A new image would cancel the release.
  if (isUpdating(service) || isBeingReleased(view, service)) return service
  if (check === undefined && service.imageUpdate && service.imageUpdate.specVersion > service.specVersion)
    return withStatus(service, { message: rolledBack(service.imageUpdate.triedImage) })
  if (check?.result === undefined || check.specVersion !== service.specVersion) return service
  if ('error' in check.result) return withStatus(service, { message: check.result.error, hasFailed: true })
  const { image } = check.result
  const answeredRequests = check.requests
  if (image === containerOf(service.spec)?.image)
    return withStatus(service, { answeredRequests, triedImage: image, message: 'up to date' })
  if (!wantsUpdate(service, check))
    return withStatus(service, { answeredRequests, triedImage: image, message: rolledBack(image) })
  // A service without tasks would complete its update even with a broken image. So scale it to one task first. The next
  // round then updates the image.
  if (service.scaling?.replicas === 0)
    return {
      ...service,
      scaling: { replicas: 1, previousReplicas: 0, reason: 'a new image is tested', decidedAtMs: nowMs },
    }
  if (service.scaling && [...view.tasks({ serviceId: service.id })].every(isRemoved)) return service
  const specVersion = nextSpecVersion(service, view.index)
  const status = { answeredRequests, triedImage: image, specVersion, message: `updated to ${image}` }
  return withStatus(withChosenOrder(view, withImage(service, image, specVersion), usage?.samples()), status)
}

/** Returns true if the check found an image that the service neither runs nor was rolled back from. */
function wantsUpdate({ spec, previousSpec, updateStatus, imageUpdate }: Service, { result }: Check): boolean {
  if (result === undefined || 'error' in result) return false
  const wasRolledBack = (updateStatus?.state ?? UpdateState.UNKNOWN) >= UpdateState.ROLLBACK_STARTED
  const known = [containerOf(spec)?.image, imageUpdate?.triedImage, wasRolledBack && containerOf(previousSpec)?.image]
  return !known.includes(result.image)
}

function rolledBack(image: string): string {
  return `${image} was rolled back; waiting for a newer image`
}

function isRemoved({ desiredState, withdrawing }: Task): boolean {
  return desiredState === TaskState.REMOVE || withdrawing
}

function withImage(service: Service, image: string, specVersion: number): Service {
  const { spec } = service
  const container = containerOf(spec)
  if (spec?.task === undefined || container === undefined) return service
  return {
    ...service,
    spec: { ...spec, task: { ...spec.task, runtime: { $case: 'container', value: { ...container, image } } } },
    specVersion,
    previousSpec: spec,
    previousSpecVersion: service.specVersion,
    updateStatus: undefined,
  }
}

function withStatus(service: Service, changes: Partial<ImageUpdateStatus>): Service {
  const recovered = service.imageUpdate?.hasFailed === true && changes.message !== undefined && { hasFailed: false }
  const imageUpdate = service.imageUpdate && { ...service.imageUpdate, ...recovered, ...changes }
  return isDeepStrictEqual(imageUpdate, service.imageUpdate) ? service : { ...service, imageUpdate }
}
