/** Checks the safety properties of Raft (paper, figure 3) while the simulation runs. */
import { isRunning, type SimCluster, type SimNode } from './cluster.ts'

/** Number of recent entries that each check compares. */
const WINDOW = 256

export class SafetyCheckers {
  readonly violations: string[] = []
  readonly #leaders = new Map<number, number>()
  readonly #committedAtElection = new Map<number, number>()
  #latestTerm = 0
  /** Term and value of the first entry that was applied at each index. */
  readonly #applied = new Map<number, string>()
  #maxApplied = 0
  elections = 0

  /** Checks every live node. Call it after each step. */
  look(cluster: SimCluster): void {
    for (const node of cluster.nodes.values()) {
      if (!isRunning(node)) continue
      this.#stateMachineSafety(node)
      if (node.driver.core.role === 'leader') this.#leadership(node)
    }
  }

  /** State machine safety: no two members apply different entries at the same index. */
  #stateMachineSafety(node: SimNode): void {
    const {
      seen,
      machine: { applied },
    } = node
    // A restored snapshot is a new list, which is checked from its start.
    if (seen.list !== applied) node.seen = { list: applied, count: 0 }
    else if (seen.count === applied.length) return
    for (let at = node.seen.count; at < applied.length; at += 1) {
      const item = applied[at]
      if (item === undefined) continue
      const text = `${item.term} ${item.value}`
      const known = this.#applied.get(item.index)
      if (known === undefined) this.#applied.set(item.index, text)
      else if (known !== text)
        this.#found(`index ${item.index}: ${known} and, at member ${node.member.raftId}, ${text}`)
      this.#maxApplied = Math.max(this.#maxApplied, item.index)
    }
    node.seen.count = applied.length
  }

  /** Election safety: one leader a term. Leader completeness: it has every entry that was ever applied. */
  #leadership(node: SimNode): void {
    const { core } = node.driver
    this.#ownTermOnly(node)
    const known = this.#leaders.get(core.term)
    if (known === node.member.raftId) return
    if (known !== undefined) this.#found(`term ${core.term} has two leaders: ${known} and ${node.member.raftId}`)
    this.#leaders.set(core.term, node.member.raftId)
    this.elections += 1
    this.#latestTerm = Math.max(this.#latestTerm, core.term)
    if (this.#latestTerm !== core.term) return
    for (let index = Math.max(core.log.offset + 1, this.#maxApplied - WINDOW); index <= this.#maxApplied; index += 1) {
      const text = this.#applied.get(index)
      if (text !== undefined && core.log.termAt(index) !== Number(text.split(' ')[0])) {
        this.#found(`the leader of term ${core.term} lacks entry ${index}, which was applied`)
        return
      }
    }
  }

  /**
   * A leader commits only entries of its own term by counting replicas (paper, 5.4.2). Earlier entries follow with
   * them.
   */
  #ownTermOnly(node: SimNode): void {
    const { core } = node.driver
    const { committed } = core.log
    const found = this.#committedAtElection.get(core.term)
    if (found === undefined) this.#committedAtElection.set(core.term, committed)
    else if (committed > found && core.log.termAt(committed) !== core.term) {
      this.#found(
        `the leader of term ${core.term} counted entry ${committed} of term ${core.log.termAt(committed) ?? 0} as committed`,
      )
    }
  }

  /** Log matching: logs that agree in the term at an index agree in everything before it. */
  compareLogs(cluster: SimCluster): void {
    const nodes = cluster.alive()
    for (const [at, a] of nodes.entries()) for (const b of nodes.slice(at + 1)) this.#compare(a, b)
  }

  #compare(a: SimNode, b: SimNode): void {
    const one = a.driver.core.log
    const two = b.driver.core.log
    let agree = false
    const last = Math.min(one.lastIndex, two.lastIndex)
    for (let index = last; index > Math.max(one.offset, two.offset, last - WINDOW); index -= 1) {
      const same = one.termAt(index) === two.termAt(index)
      if (agree && !same) {
        this.#found(`members ${a.member.raftId} and ${b.member.raftId} agree above index ${index} and differ there`)
        return
      }
      agree = agree || same
    }
  }

  #found(violation: string): void {
    if (this.violations.length < 20) this.violations.push(violation)
  }
}
