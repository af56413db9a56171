/**
 * Obtains addresses on the cluster's networks for containers that users start. A container holds them until its run
 * ends.
 */
import { shortId } from '../../shared/base/ids.ts'
import type { EndpointSettings } from '../../shared/api-types/containers.ts'
import type { NetworkPlane } from '../../overlay/contract.ts'
import type { Attachment, ClusterNetworks } from '../components.ts'
import type { Container } from '../container.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'

export interface AttachmentParts {
  readonly plane: Pick<NetworkPlane, 'network'>
  readonly clusterNetworks?: ClusterNetworks
}

/**
 * Returns whether only the cluster can assign an address on this network. An unknown network may belong to the cluster.
 */
export function needsAttachment(plane: Pick<NetworkPlane, 'network'>, reference: string): boolean {
  return plane.network(reference)?.scope !== 'local'
}

/**
 * Obtains all addresses that the container needs. After a failure, those already obtained stay recorded, and are
 * released when the run ends.
 */
export async function attachAll(parts: AttachmentParts, container: Container): Promise<void> {
  const { clusterNetworks, plane } = parts
  // The cluster has already assigned the addresses of a task.
  if (clusterNetworks === undefined || container.facts.task !== undefined) return
  for (const [name, settings] of Object.entries(container.facts.endpoints)) {
    const reference = settings.NetworkID || name
    if (needsAttachment(plane, reference)) await attachOne(clusterNetworks, container, reference, settings)
  }
}

export async function attachOne(
  clusterNetworks: ClusterNetworks,
  container: Container,
  network: string,
  settings: EndpointSettings,
): Promise<Attachment> {
  const { facts, progress } = container
  const { IPv4Address: address, IPv6Address: address6 } = settings.IPAMConfig ?? {}
  container.attaching = true
  try {
    const attachment = await clusterNetworks.attach({
      network,
      containerId: container.id,
      containerName: facts.name,
      hostname: facts.config.Hostname,
      stack: stackOf(facts.config.Labels),
      aliases: [...new Set([shortId(container.id), ...(settings.Aliases ?? [])])],
      ...(address ? { address } : {}),
      ...(address6 ? { address6 } : {}),
    })
    progress.attachments = [...(progress.attachments ?? []), attachment]
    return attachment
  } finally {
    container.attaching = false
  }
}

/** Releases the container's addresses on all of the cluster's networks, or on one. */
export async function detach(parts: AttachmentParts, container: Container, networkId?: string): Promise<void> {
  const { progress } = container
  const leaving = (progress.attachments ?? []).filter(
    (attachment) => networkId === undefined || attachment.networkId === networkId,
  )
  if (leaving.length === 0) return
  progress.attachments = (progress.attachments ?? []).filter((attachment) => !leaving.includes(attachment))
  await Promise.all(leaving.map(async (attachment) => parts.clusterNetworks?.detach(attachment)))
}
