/** Lists containers, measures their size, and removes stopped ones. */
import pLimit from 'p-limit'
import { hasClass, invalidArgument, unlessNotFound } from '../../shared/base/errors.ts'
import type { ContainerSummary } from '../../shared/api-types/containers.ts'
import { matchesLabel } from '../../shared/base/label-filter.ts'
import { untilMs } from '../../runtime/image/filters.ts'
import type { Container } from '../container.ts'
import { belongsToReplica } from './by-state.ts'
import type { EngineContext } from '../context.ts'
import type { Filters } from '../contract.ts'
import { statusOf, summarise } from './inspect.ts'
import { linkNames } from '../network/links.ts'
import { containerFilter, newestFirst } from './list-filters.ts'

/** Number of containers measured at the same time. Each measurement reads a whole directory tree. */
const SIZE_WALKS = 2

export interface ContainerQuery {
  readonly all: boolean
  readonly limit?: number
  readonly size: boolean
  readonly filters: Filters
}

export class Listing {
  readonly #context: EngineContext
  readonly #walks = pLimit(SIZE_WALKS)

  constructor(context: EngineContext) {
    this.#context = context
  }

  async list(options: ContainerQuery): Promise<readonly ContainerSummary[]> {
    const test = containerFilter(this.#context, options.filters)
    const limited = options.limit !== undefined && options.limit > 0
    const anyState =
      options.all || limited || ['status', 'exited', 'before', 'since'].some((key) => options.filters.has(key))
    const isWanted = (container: Container): boolean =>
      (anyState || container.running || statusOf(container) === 'restarting') && test(container)
    const found = newestFirst(this.#context.containerIndex.all().filter(isWanted))
    if (found.length === 0) return []
    const shown = limited ? found.slice(0, options.limit) : found
    const summaries = await Promise.all(shown.map((container) => this.#summary(container, options.size)))
    const links = linkNames(this.#context.containerIndex)
    return summaries
      .filter((summary) => summary !== undefined)
      .map((summary) => ({ ...summary, Names: [...summary.Names, ...(links.get(summary.Id) ?? [])] }))
  }

  /**
   * Returns the summary of a container. If it is being removed, its size may be missing. Undefined if it no longer
   * exists.
   */
  async #summary(container: Container, withSize: boolean): Promise<ContainerSummary | undefined> {
    if (!withSize) return summarise(this.#context, container, undefined)
    try {
      return summarise(this.#context, container, await this.sizeOf(container))
    } catch (error) {
      if (!container.removing) throw error
      return this.#context.containerIndex.find(container.id) === undefined
        ? undefined
        : summarise(this.#context, container, undefined)
    }
  }

  sizeOf(container: Container): Promise<{ readonly rw: number; readonly root: number }> {
    return this.#walks(async () => {
      const rw = await this.#context.options.snapshots.writableSize(container.id)
      // If the image was removed by force, its layers still exist below the container, but their size is unknown.
      const layers = unlessNotFound(() => this.#context.options.images.resolve(container.facts.imageId).size) ?? 0
      return { rw, root: rw + layers }
    })
  }
}

/**
 * Removes stopped containers. @param remove must refuse a container that is running again
 * @throws invalid-argument `bad-filter`
 */
export async function prune(
  context: EngineContext,
  filters: Filters,
  remove: (container: Container) => Promise<void>,
): Promise<{ readonly deleted: readonly string[]; readonly spaceReclaimed: number }> {
  const test = pruneTest(context, filters)
  const deleted: string[] = []
  let spaceReclaimed = 0
  for (const container of context.containerIndex.all()) {
    if (container.removing || !['created', 'exited', 'dead'].includes(statusOf(container)) || !test(container)) continue
    if (belongsToReplica(context, container)) continue
    // The task has been prepared, and waits for its start. The agent removes the container if that never comes.
    if (statusOf(container) === 'created' && 'com.docker.swarm.task.id' in container.facts.config.Labels) continue
    try {
      const size = await context.options.snapshots.writableSize(container.id)
      await remove(container)
      deleted.push(container.id)
      spaceReclaimed += size
    } catch (error) {
      // The container was started or removed meanwhile. Continue with the others.
      if (!hasClass(error, 'conflict', 'not-found')) throw error
    }
  }
  context.events.emit('container', 'prune', '', { reclaimed: String(spaceReclaimed) })
  return { deleted, spaceReclaimed }
}

/** Returns the test for the filters of `docker container prune`. @throws invalid-argument `bad-filter` */
function pruneTest(context: EngineContext, filters: Filters): (container: Container) => boolean {
  for (const key of filters.keys())
    if (!['label', 'label!', 'until'].includes(key)) throw invalidArgument('bad-filter', `invalid filter '${key}'`)
  const limitMs = untilMs(filters, context.options.clock.wallMs()) ?? Number.POSITIVE_INFINITY
  const labels = filters.get('label') ?? []
  const notLabels = filters.get('label!') ?? []
  return ({ facts }) =>
    Number(facts.createdNs) / 1e6 < limitMs &&
    labels.every((label) => matchesLabel(facts.config.Labels, label)) &&
    !notLabels.some((label) => matchesLabel(facts.config.Labels, label))
}
