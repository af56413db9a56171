/**
 * Decides whether a node sends a layer itself, or refers the caller to a node that already receives it. Pure.
 *
 * Every node applies the same rule, so the callers form a balanced tree below the node that has the image. The tree has
 * no cycle, because a caller is referred only to nodes that are being served.
 */

/** With one, the slowest node would delay all that follow it, and a failure would send half of them back. */
export const RECEIVERS = 2
/** A layer's receivers are forgotten when nobody has asked for so long. They may have been removed meanwhile. */
export const REMEMBER_MS = 60_000

interface Sending {
  readonly nodeIds: string[]
  referrals: number
  askedMs: number
}

export class Receivers {
  /** In the order of their last requests. Callers can add only layers that this node has. */
  readonly #layers = new Map<string, Sending>()

  /** Returns the node that the caller should ask instead, or undefined if this node sends the layer. */
  refer(layer: string, callerId: string, nowMs: number): string | undefined {
    for (const [key, { askedMs }] of this.#layers) {
      if (nowMs - askedMs < REMEMBER_MS) break
      this.#layers.delete(key)
    }
    const sending = this.#layers.get(layer) ?? { nodeIds: [], referrals: 0, askedMs: nowMs }
    sending.askedMs = nowMs
    this.#layers.delete(layer)
    this.#layers.set(layer, sending)
    if (sending.nodeIds.includes(callerId)) return undefined
    if (sending.nodeIds.length === RECEIVERS) return sending.nodeIds[sending.referrals++ % RECEIVERS]
    sending.nodeIds.push(callerId)
    return undefined
  }
}
