/**
 * Keeps each image of a kept release on two nodes, and has the nodes remove the data that no release needs. It runs on
 * the leader.
 */
import type { KeptImages } from '../../../proto/gen/builds.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { NOTHING } from '../../shared/peer/calls/declaration.ts'
import type { KeepOrder } from '../../shared/peer/calls/builds.ts'
import type { ImageParts } from './parts.ts'
import { copyImage } from './delivery.ts'
import { readMessage, sendMessage } from '../../shared/peer/messages.ts'
import { digestIn } from '../../shared/syntax/image-reference.ts'
import {
  findObsolete,
  hasNoRegistry,
  planKeepers,
  planManagerCopy,
  type ImageInventory,
  type KeepPlan,
} from './keep-plan.ts'

interface Inventory extends ImageInventory {
  readonly builtTags: readonly string[]
  readonly hasFiles: boolean
  readonly isCrowded: boolean
}

/**
 * One slow copy must not keep the others waiting for ever. The next round continues with the layers that have arrived.
 */
const COPY_TIMEOUT_MS = 15 * 60_000
const ORDER_TIMEOUT_MS = 10_000

export class Keeper {
  readonly #parts: ImageParts

  constructor(parts: ImageParts) {
    this.#parts = parts
  }

  /** A node that fails is left to the next round. @throws the errors of a call to the leader */
  async round(signal: AbortSignal): Promise<void> {
    const { control } = this.#parts
    // The nodes are asked first. So the store's list knows every build whose result they report.
    const nodes = await this.#askNodes(signal)
    const kept = await control.listKeptImages({}, signal)
    const plans = planAll(kept, nodes)
    const orders = nodes.map(async (node) => {
      const order = toOrder(node, plans, kept)
      if (needsOrder(node, order)) await this.#order(node.nodeId, order, signal)
    })
    await Promise.all(orders)
    await this.#recordLosses(kept.references, nodes, signal)
    // Services that are down come first.
    const urgent = kept.awaited.map((reference) => planManagerCopy(reference, nodes, kept.keeperIds))
    for (const plan of [...urgent, ...plans])
      for (const nodeId of plan.newKeeperIds) await this.#copy(plan, nodeId, signal)
  }

  /**
   * The next round corrects the record for an image that has returned, or that was built after the nodes had responded.
   */
  async #recordLosses(references: readonly string[], nodes: readonly Inventory[], signal: AbortSignal): Promise<void> {
    const isLost = (reference: string): boolean => nodes.every(({ digests }) => !digests.has(digestIn(reference)))
    await this.#parts.control.recordLostImages({ references: references.filter(hasNoRegistry).filter(isLost) }, signal)
  }

  async #askNodes(signal: AbortSignal): Promise<readonly Inventory[]> {
    const { peers } = this.#parts
    return (await peers.askAll('images.list', {}, { signal })).flatMap(({ nodeId, reply }) => {
      if (reply === undefined) return []
      const isManager = peers.managers().includes(nodeId)
      const { images, kept, builtTags, hasFiles, isCrowded = false } = reply
      const toSet = (list: typeof images) => new Set(list.map(({ digest }) => digest))
      const pulled = toSet(images.filter(({ isPulled }) => isPulled))
      return { nodeId, isManager, digests: toSet(images), pulled, kept: new Set(kept), builtTags, hasFiles, isCrowded }
    })
  }

  async #order(nodeId: string, order: KeepOrder, stopped: AbortSignal): Promise<void> {
    const { peers, logger } = this.#parts
    try {
      const signal = AbortSignal.any([stopped, AbortSignal.timeout(ORDER_TIMEOUT_MS)])
      const socket = await peers.stream(nodeId, 'images.keep', {}, { signal })
      sendMessage(socket, order)
      await readMessage(socket, NOTHING).finally(() => socket.destroy())
    } catch (error) {
      logger.debug({ nodeId, reason: messageOf(error) }, 'cannot tell a node which images to keep')
    }
  }

  async #copy({ reference, keeperIds }: KeepPlan, nodeId: string, stopped: AbortSignal): Promise<void> {
    const signal = AbortSignal.any([stopped, AbortSignal.timeout(COPY_TIMEOUT_MS)])
    try {
      await copyImage(this.#parts, nodeId, { reference, registryAuth: '', nodeIds: keeperIds }, signal)
    } catch (error) {
      stopped.throwIfAborted()
      this.#parts.logger.warn(
        { image: reference, nodeId, reason: messageOf(error) },
        'cannot copy an image of a release',
      )
    }
  }
}

/** Plans each digest once, under the name that it has in the newest release. */
function planAll(kept: KeptImages, nodes: readonly Inventory[]): readonly KeepPlan[] {
  const namesByDigest = Map.groupBy(kept.references, digestIn)
  const spare = new Set(kept.spareImages)
  return [...namesByDigest].map(([digest, [reference = '']]) => {
    const workerIds = kept.workers[reference]?.ids ?? []
    // A node that has just deleted a spare image must not get it back.
    const willing = nodes.filter(({ isCrowded, digests }) => digests.has(digest) || !(isCrowded && spare.has(digest)))
    return planKeepers(reference, willing, [...kept.keeperIds, ...workerIds], kept.runners[reference]?.ids)
  })
}

/** Most workers of a large cluster keep nothing for releases, and need no connection. */
function needsOrder({ isManager, hasFiles, isCrowded, kept }: Inventory, { digests, obsolete }: KeepOrder): boolean {
  return isManager || hasFiles || isCrowded || kept.size > 0 || digests.length > 0 || obsolete.length > 0
}

function toOrder(
  { nodeId, builtTags, digests, hasFiles }: Inventory,
  plans: readonly KeepPlan[],
  kept: KeptImages,
): KeepOrder {
  const own = plans.filter(({ keeperIds, newKeeperIds }) => [...keeperIds, ...newKeeperIds].includes(nodeId))
  return {
    digests: own.map(({ reference }) => digestIn(reference)),
    obsolete: findObsolete(builtTags, [...kept.references, ...kept.ofServices], kept.building),
    stacks: kept.stacks,
    uploadScopes: kept.uploadScopes,
    logs: kept.workKeys,
    spareImages: kept.spareImages.filter((digest) => digests.has(digest)),
    spareTrees: hasFiles ? kept.spareTrees : [],
  }
}
