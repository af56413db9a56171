/** Decides which nodes keep the images of releases, and which built images can go. Pure. */
import { toBuiltTag } from '../../shared/base/built-images.ts'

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
 * Chooses two nodes for an image. If no registry can have it, one of them is a manager, because a task fetches images only
 * from managers and from the nodes on its networks. Nodes that protect the image already come first, so the choice lasts.
 * An image from a registry goes only to nodes that may run it, because the disks of others may be too small for it.
 *
 * @param nodes those that have answered
 * @param candidateIds the nodes that can take a copy, managers first
 * @param runnerIds the same for an image from a registry
 */
export function planKeepers(
  reference: string,
  nodes: readonly ImageInventory[],
  candidateIds: readonly string[],
  runnerIds: readonly string[] = [],
): KeepPlan {
  const digest = reference.split('@')[1] ?? ''
  const rank = ({ pulled, kept, isManager }: ImageInventory): number =>
    4 * Number(!isOwn && pulled.has(digest)) + 2 * Number(isManager) + Number(kept.has(digest))
  const isOwn = hasNoRegistry(reference)
  const holders = nodes.filter(({ digests }) => digests.has(digest)).sort((a, b) => rank(b) - rank(a))
  const isPulled = !isOwn && holders[0]?.pulled.has(digest) === true
  const keeperIds = holders.slice(0, COPIES).map(({ nodeId }) => nodeId)
  if (holders.length === 0) return { reference, keeperIds, newKeeperIds: [] }
  const others = (isPulled ? runnerIds : candidateIds).flatMap(
    (id) => nodes.find((node) => node.nodeId === id && !holders.includes(node)) ?? [],
  )
  const lacksManager = isOwn && !holders[0]?.isManager && others[0]?.isManager === true
  const missing = Math.max(COPIES - keeperIds.length, Number(lacksManager))
  return { reference, keeperIds, newKeeperIds: others.slice(0, missing).map(({ nodeId }) => nodeId) }
}

/**
 * Returns those of a node's names for built images that nothing needs.
 *
 * @param needed the images of releases and services
 * @param building the placeholders of the builds that have not ended
 */
export function findObsolete(names: readonly string[], needed: readonly string[], building: readonly string[]) {
  const repositoryOf = (name: string): string => name.split(/[:@]/)[0] ?? ''
  const repositories = new Set(needed.map(repositoryOf))
  const kept = new Set(
    needed.flatMap((reference) => {
      const repository = repositoryOf(reference)
      const digest = reference.split('@')[1] ?? ''
      return [toBuiltTag(repository, digest), `${repository}@${digest}`]
    }),
  )
  const isCache = (name: string): boolean => /:(cache|failed)-/.test(name)
  return names.filter(
    (name) =>
      !building.includes(repositoryOf(name)) &&
      !(isCache(name) ? repositories.has(repositoryOf(name)) : kept.has(name)),
  )
}
