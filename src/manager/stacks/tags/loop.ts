/** Once a day, finds the tags that have moved, and forgets the tags of stacks that do not exist. */
import type { NewerImages } from '../../../../proto/gen/status.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import { readDate, updatedDateOf } from '../../../shared/base/dates.ts'
import { hasCode, messageOf } from '../../../shared/base/errors.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import { digestIn, tagIn } from '../../../shared/syntax/image-reference.ts'
import type { TagQueries } from '../../automation/index.ts'
import { RoundLoop, type Cleanup } from '../../loop/round-loop.ts'
import { listServices } from '../../facts/stack-index.ts'
import type { ReadView, Store, WriteView } from '../../store/index.ts'
import { listReleases, stackOfSpec } from '../releases/model/records.ts'
import { forgetTags } from '../releases/model/tags.ts'
import { listUsedImages, type UsedImage } from './used-images.ts'

export interface TagLoopComponents {
  readonly store: Store
  /** The machine's clock. */
  readonly clock: Clock
  readonly logger: Logger
  readonly registry: Pick<TagQueries, 'digestOf'>
}

const DAY_MS = 24 * 3_600_000
/** A new leader has more urgent work, and frequent elections must not flood a registry. */
const FIRST_DELAY_MS = 15 * 60_000

const isTurnedOff = (view: ReadView): boolean => view.cluster()?.spec?.noImageCheck === true

export class TagLoop extends RoundLoop {
  readonly #components: TagLoopComponents
  /** By stack: the references whose tags point elsewhere. Only in memory, so a check writes nothing. */
  readonly #outdated = new Map<string, ReadonlySet<string>>()
  /** By the monotonic clock. */
  #dueMs = 0

  constructor(components: TagLoopComponents) {
    super(components, { name: 'tags' })
    this.#components = components
  }

  /** Returns the outdated images that stacks still use. Only the leader knows any. */
  readonly listNewerImages = (view: ReadView): readonly NewerImages[] => {
    if (isTurnedOff(view)) return []
    return [...this.#outdated].flatMap(([stack, references]) => {
      const outdated = listUsedImages(view, stack).filter(({ reference }) => references.has(reference))
      if (outdated.length === 0) return []
      const images = toTags(outdated.filter(({ isBase }) => !isBase))
      const baseImages = toTags(outdated.filter(({ isBase }) => isBase))
      return { stack, images, baseImages, followsGit: Boolean(view.get('gitSource', stack)?.url) }
    })
  }

  protected follow(): readonly Cleanup[] {
    const { store, clock } = this.#components
    this.#dueMs = clock.monotonicMs() + FIRST_DELAY_MS
    let wasOff = store.view(isTurnedOff)
    this.onChange(({ kind }, view) => {
      if (kind !== 'cluster' || isTurnedOff(view) === wasOff) return
      wasOff = !wasOff
      // A user who turns the check on expects its result soon.
      this.#dueMs = clock.monotonicMs()
      this.wake()
    })
    return [() => this.#outdated.clear()]
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const { store, clock } = this.#components
    if (clock.monotonicMs() >= this.#dueMs) {
      this.#dueMs = clock.monotonicMs() + DAY_MS
      await this.#checkAll(signal)
      for (const { id } of store.view((view) => [...view.list('stackTags')]))
        await store.update((view) => this.#maybeForget(view, id), signal)
    }
    this.wakeWithin(Math.max(0, this.#dueMs - clock.monotonicMs()))
  }

  async #checkAll(signal: AbortSignal): Promise<void> {
    const services = this.#components.store.view((view) => [...view.list('service')])
    const stacks = new Set(services.flatMap(({ spec }) => stackOfSpec(spec) || []))
    for (const stack of this.#outdated.keys()) if (!stacks.has(stack)) this.#outdated.delete(stack)
    for (const stack of stacks) {
      const outdated = await this.#checkStack(stack, signal)
      if (outdated.length > 0) this.#outdated.set(stack, new Set(outdated))
      else this.#outdated.delete(stack)
    }
  }

  /** Returns the outdated references. Stacks share no results, because each has its own logins. */
  async #checkStack(stack: string, signal: AbortSignal): Promise<readonly string[]> {
    const used = this.#components.store.view((view) => (!isTurnedOff(view) ? listUsedImages(view, stack) : []))
    const outdated: string[] = []
    for (const [tag, images] of Map.groupBy(used, ({ reference }) => tagIn(reference))) {
      const login = images.find(({ registryAuth }) => registryAuth !== '')?.registryAuth ?? ''
      const newest = await this.#lookUp(tag, login, signal)
      const isOutdated = (reference: string): boolean =>
        newest === undefined ? this.#outdated.get(stack)?.has(reference) === true : digestIn(reference) !== newest
      outdated.push(...images.map(({ reference }) => reference).filter(isOutdated))
    }
    return outdated
  }

  /** Returns undefined if the lookup fails, as it always does for an image that was loaded on a manager. */
  async #lookUp(tag: string, login: string, signal: AbortSignal): Promise<string | undefined> {
    try {
      return await this.#components.registry.digestOf(tag, login, signal)
    } catch (error) {
      if (!hasCode(error, 'tag-query') && !hasCode(error, 'no-answer')) throw error
      this.#components.logger.debug({ tag, reason: messageOf(error) }, 'cannot check a tag')
      return undefined
    }
  }

  /** A pull may come before the stack's first release, so its record stays for at least a day. */
  #maybeForget(view: WriteView, stack: string): void {
    const exists = listServices(view, stack).length > 0 || listReleases(view, stack).length > 0
    const ageMs = readDate(this.#components.clock).earliestMs - updatedDateOf(view.get('stackTags', stack)?.meta)
    if (!exists && ageMs >= DAY_MS) forgetTags(view, stack)
  }
}

function toTags(images: readonly UsedImage[]): readonly string[] {
  return [...new Set(images.map(({ reference }) => tagIn(reference)))].sort()
}
