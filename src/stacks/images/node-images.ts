/** Fetches, reports and keeps the images of releases. Runs on every node. */
import { parseRegistryAuth } from '../../shared/api-types/registry-auth.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { BUILT_PREFIX } from '../../shared/releases/built-images.ts'
import { readDate } from '../../shared/base/dates.ts'
import { untilDiskResponds } from '../../shared/base/disk-gate.ts'
import { hasCode, ignoreClass } from '../../shared/base/errors.ts'
import { KEEP_ORDER, type BuildOrder, type FetchOrder } from '../../shared/peer/calls/builds.ts'
import type { ReplyOf, StreamContext } from '../../shared/peer/index.ts'
import type { ImageService, ResolvedImage } from '../../runtime/image/index.ts'
import type { ImageParts } from './parts.ts'
import { readMessage, sendMessage } from '../../shared/peer/messages.ts'
import { digestIn } from '../../shared/syntax/image-reference.ts'
import { readKept, writeKept } from './kept-file.ts'
import { isStageTag } from './keep-plan.ts'

/** The list of an order may be older than a log that has just begun. */
const NEW_LOG_MS = 10 * 60_000

/**
 * Returns the name of a build's cache. In a delegated stack, admins have their own, which may contain their secrets.
 */
export function toScope(stack: string, { isOfDeployer, isOfAdmin }: Pick<BuildOrder, 'isOfDeployer' | 'isOfAdmin'>) {
  if (!isOfDeployer) return stack
  return `${stack}/${isOfAdmin === true ? 'admins' : 'deployers'}`
}

/** The deployers' cache stays only while a kept release has one of their builds. */
function listScopes(stack: string, uploadScopes: readonly string[]): readonly string[] {
  const hasDeployers = uploadScopes.some((scope) => scope.startsWith(`${stack}/`))
  const users = hasDeployers ? [true, false] : [true]
  return [stack, ...users.map((isOfAdmin) => toScope(stack, { isOfDeployer: true, isOfAdmin }))]
}

/** Fetches an image as a task would, so that the disk collection may remove it when nothing needs it. */
export function fetchImage(
  { images, blobSources, disk, nodeId }: ImageParts,
  { reference, registryAuth, ticket, nodeIds }: FetchOrder,
  options: { readonly signal?: AbortSignal; readonly platform?: string },
): Promise<ResolvedImage> {
  const otherIds = nodeIds.filter((id) => id !== nodeId())
  const peers = () => blobSources(otherIds, ticket)
  return disk.withRoom(() =>
    images.ensure(reference, { ...options, policy: 'missing', auth: parseRegistryAuth(registryAuth), peers }),
  )
}

export function listBuiltTags(images: ImageService): readonly string[] {
  return images
    .list({ filters: new Map() })
    .flatMap(({ RepoTags, RepoDigests }) => [...(RepoTags ?? []), ...(RepoDigests ?? [])])
    .filter((name) => name.startsWith(BUILT_PREFIX))
}

export class HeldImages {
  readonly #parts: ImageParts
  /** The digests of the last order's spare images. */
  #spare: ReadonlySet<string> = new Set()
  /**
   * The leader reads its store after `list`, and then sends the order. So the order may not know what a release has
   * asked for since that time.
   */
  #listedMs = 0
  readonly #askedSinceList = new Set<string>()

  constructor(parts: ImageParts) {
    this.#parts = parts
  }

  /** Serves `images.find`. */
  find(reference: string): ReplyOf<'images.find'> {
    try {
      const { architecture, os, isPulled } = this.#parts.images.resolve(reference)
      // A rollback asks before it uses an old image.
      this.#askedSinceList.add(digestIn(reference))
      this.#setSpare(this.#spare)
      return { image: { architecture, os, isPulled } }
    } catch (error) {
      if (hasCode(error, 'no-such-image')) return {}
      throw error
    }
  }

  #setSpare(digests: Iterable<string>): void {
    this.#spare = new Set(digests).difference(this.#askedSinceList)
    this.#parts.images.spare.set(this.#spare)
  }

  /** Removes the oldest stage that is kept as the cache of a build. Returns false if none can go. */
  async removeOldestStage(): Promise<boolean> {
    const { images } = this.#parts
    for (const tag of listBuiltTags(images).filter(isStageTag).reverse()) {
      // A running build may use it.
      const removed =
        (await images.remove(tag, { force: false, prune: true }).catch(ignoreClass('conflict', 'not-found'))) ?? []
      if (removed.length > 0) return true
    }
    return false
  }

  /** Returns the bytes of the stages that are kept as caches, including the layers that they share. */
  measureStages(): number {
    const stages = this.#parts.images.usage().Images.filter(({ RepoTags }) => RepoTags?.some(isStageTag))
    return stages.reduce((sum, { Size }) => sum + Size, 0)
  }

  /** Serves `images.fetch`. */
  async fetch(source: FetchOrder, signal: AbortSignal): Promise<void> {
    await fetchImage(this.#parts, source, { signal })
  }

  /** Serves `images.list`. */
  list(): ReplyOf<'images.list'> {
    const { images, dataRoot, store, disk, clock } = this.#parts
    this.#listedMs = clock.wallMs()
    this.#askedSinceList.clear()
    return {
      images: images.digests(),
      kept: readKept(dataRoot),
      builtTags: listBuiltTags(images),
      hasFiles: store.isInUse,
      isCrowded: disk.isCrowded,
    }
  }

  /** Serves `images.keep`. */
  async keep({ accept }: StreamContext): Promise<void> {
    const { images, dataRoot, store, builder, logs, clock } = this.#parts
    const socket = accept()
    const order = await readMessage(socket, KEEP_ORDER)
    const { digests, obsolete, stacks, logs: keys, uploadScopes = [] } = order
    images.protect(digests)
    this.#setSpare(order.spareImages ?? [])
    await untilDiskResponds(dataRoot)
    await store.release(order.spareTrees ?? [], this.#listedMs, [...stacks, ...uploadScopes])
    await writeKept(dataRoot, digests)
    sendMessage(socket, {})
    // The container of an ended task may still have an image. A later order names it again.
    for (const name of obsolete.filter((each) => each.startsWith(BUILT_PREFIX)))
      await bestEffort('remove an obsolete image', () => images.remove(name, { force: false, prune: true }))
    logs.keep(keys, readDate(clock).earliestMs - NEW_LOG_MS)
    await builder.keepScopes(stacks.flatMap((stack) => listScopes(stack, uploadScopes)))
    await store.collect([...stacks, ...uploadScopes])
  }

  /**
   * Removes the projects' files, caches and logs from a node that leaves its cluster. Its images can then be pruned.
   */
  async leave(): Promise<void> {
    const { images, dataRoot, store, builder, logs } = this.#parts
    images.protect([])
    this.#setSpare([])
    await writeKept(dataRoot, [])
    logs.keep([], Infinity)
    await builder.keepScopes([])
    await store.clear()
  }
}
