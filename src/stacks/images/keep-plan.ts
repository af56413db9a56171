/** Decides which nodes keep the images of releases, and which built images can go. Pure. */
import { toBuiltTag } from '../../shared/releases/built-images.ts'
import { sortByPreference } from '../../shared/base/preference.ts'
import { digestIn, repositoryOf } from '../../shared/syntax/image-reference.ts'

export interface ImageInventory {
  readonly nodeId: string
  readonly isManager: boolean
  readonly digests: ReadonlySet<string>
  /** The digests that it has got from a registry. */
  readonly pulled: ReadonlySet<string>
  /** The digests that it protects now. */
  readonly kept: ReadonlySet<string>
}

export interface KeepPlan {
  readonly reference: string
  /** The nodes that have the image, and protect it. */
  readonly keeperIds: readonly string[]
  /** The nodes that must fetch the image, and then protect it too. */
  readonly newKeeperIds: readonly string[]
}

const COPIES = 2

/** Returns true for an image that the cluster has built, or a deployer has loaded. */
export const hasNoRegistry = (reference: string): boolean => /^[^/]+\.invalid\//.test(reference)

/**
 * Chooses two nodes for an image. If no registry can have it, one of them is a manager, because a task fetches images
 * only from managers and from the nodes on its networks. Nodes that protect the image already come first, so the choice
 * lasts. An image from a registry goes only to nodes that may run it, because the disks of others may be too small for
 * it.
 *
 * @param nodes those that have responded
 * @param candidateIds the nodes that can take a copy, managers first
 * @param runnerIds the same for an image from a registry
 */
export function planKeepers(
  reference: string,
  nodes: readonly ImageInventory[],
  candidateIds: readonly string[],
  runnerIds: readonly string[] = [],
): KeepPlan {
  const digest = digestIn(reference)
  const hasPulled = ({ pulled }: ImageInventory): boolean => !hasNoRegistry(reference) && pulled.has(digest)
  const holders = sortByPreference(
    nodes.filter(({ digests }) => digests.has(digest)),
    [hasPulled, ({ isManager }) => isManager, ({ kept }) => kept.has(digest)],
  )
  const [best] = holders
  if (best === undefined) return { reference, keeperIds: [], newKeeperIds: [] }
  const keeperIds = holders.slice(0, COPIES).map(({ nodeId }) => nodeId)
  const takers = (hasPulled(best) ? runnerIds : candidateIds)
    .flatMap((id) => nodes.find(({ nodeId }) => nodeId === id) ?? [])
    .filter((node) => !holders.includes(node))
  const needsManager = hasNoRegistry(reference) && !best.isManager && takers[0]?.isManager === true
  const missing = Math.max(COPIES - keeperIds.length, needsManager ? 1 : 0)
  return { reference, keeperIds, newKeeperIds: takers.slice(0, missing).map(({ nodeId }) => nodeId) }
}

/**
 * Chooses a manager for an image that a task has failed to fetch, and that only workers have. Its registry may have
 * deleted it, and the task's node may know none of those workers. Every node can fetch from a manager.
 *
 * @param managerIds the managers that can take a copy
 */
export function planManagerCopy(
  reference: string,
  nodes: readonly ImageInventory[],
  managerIds: readonly string[],
): KeepPlan {
  const holders = nodes.filter(({ digests }) => digests.has(digestIn(reference)))
  const takerIds = managerIds.filter((id) => nodes.some(({ nodeId }) => nodeId === id))
  const isNeeded = holders.length > 0 && !holders.some(({ isManager }) => isManager)
  return {
    reference,
    keeperIds: holders.map(({ nodeId }) => nodeId),
    newKeeperIds: isNeeded ? takerIds.slice(0, 1) : [],
  }
}

/**
 * Returns the names of a node's built images that nothing needs.
 *
 * @param needed the images of releases and services
 * @param building the placeholders of the builds that have not ended
 */
export function findObsolete(
  names: readonly string[],
  needed: readonly string[],
  building: readonly string[],
): readonly string[] {
  const neededNames = new Set(needed.flatMap(listLocalNames))
  const neededRepositories = new Set(needed.map(repositoryOf))
  const isNeeded = (name: string): boolean => {
    if (building.includes(repositoryOf(name))) return true
    // The stages of the last build are the cache of the next one.
    if (isStageTag(name)) return neededRepositories.has(repositoryOf(name))
    return neededNames.has(name)
  }
  return names.filter((name) => !isNeeded(name))
}

export const isStageTag = (name: string): boolean => /:(cache|failed)-/.test(name)

/** The node that has built an image has it under its tag, and the others under its digest. */
function listLocalNames(reference: string): readonly string[] {
  const digest = digestIn(reference)
  return [toBuiltTag(repositoryOf(reference), digest), `${repositoryOf(reference)}@${digest}`]
}
