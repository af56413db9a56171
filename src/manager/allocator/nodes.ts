/** Allocates a node's ordinal and its gateway address on the ingress network. */
import type { NetworkAttachment, Node } from '../../../proto/gen/objects.ts'
import type { ReadView } from '../store/contract.ts'
import type { Allocations } from './allocations.ts'
import { findIngress, isAllocated } from './networks.ts'

/** The used ordinals. Finds the next free one without a pass over the nodes. */
export class Ordinals {
  readonly #holders = new Map<number, string>()
  readonly #numbers = new Map<string, number>()
  #lowestFree = 1

  hold(nodeId: string, ordinal: number): void {
    if (ordinal === 0 || this.#numbers.get(nodeId) === ordinal) return
    this.release(nodeId)
    this.#holders.set(ordinal, nodeId)
    this.#numbers.set(nodeId, ordinal)
  }

  release(nodeId: string): void {
    const ordinal = this.#numbers.get(nodeId)
    if (ordinal === undefined) return
    this.#numbers.delete(nodeId)
    this.#holders.delete(ordinal)
    this.#lowestFree = Math.min(this.#lowestFree, ordinal)
  }

  /** Returns the lowest free ordinal, because packet marks and conntrack zones have few bits. */
  choose(): number {
    while (this.#holders.has(this.#lowestFree)) this.#lowestFree += 1
    return this.#lowestFree
  }
}

/** Returns the node with its allocations, or undefined if nothing is missing. */
export function allocateNode(
  node: Node,
  view: ReadView,
  allocations: Allocations,
  ordinals: Ordinals,
): Node | undefined {
  const ordinal = node.ordinal === 0 ? ordinals.choose() : node.ordinal
  ordinals.hold(node.id, ordinal)
  const attachments = attachmentsFor(node, view, allocations)
  const same = ordinal === node.ordinal && JSON.stringify(attachments) === JSON.stringify(node.attachments)
  return same ? undefined : { ...node, ordinal, attachments }
}

/**
 * Returns the node's attachment to the ingress network. If no address is free, the node has none and does not take part
 * in the mesh.
 */
function attachmentsFor(node: Node, view: ReadView, allocations: Allocations): readonly NetworkAttachment[] {
  const ingress = findIngress(view)
  if (ingress === undefined || !isAllocated(ingress)) return []
  const known = node.attachments.find((attachment) => attachment.networkId === ingress.id)
  if (known !== undefined && known.addresses.length > 0) return [known]
  const assigned = allocations.assign(ingress, `node:${node.id}`)
  if ('reason' in assigned) return []
  return [{ networkId: ingress.id, addresses: [assigned.address], aliases: [], driverOptions: {} }]
}
