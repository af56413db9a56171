/** The network and disks of the members: cut, slow or lossy links, and slow disks. */
import type { Random } from '../../src/shared/base/random.ts'

export class Environment {
  /** Blocked links, as `from>to`. */
  readonly cut = new Set<string>()
  /** Extra delay in milliseconds, by `from>to`. */
  readonly slowLinks = new Map<string, number>()
  readonly slowDisks = new Set<number>()
  lossPercent = 0

  /** Returns the delay of each copy of a message. The list is empty if the message is lost. */
  conditions(random: Random, from: number, to: number): readonly number[] {
    if (this.cut.size > 0 && this.cut.has(`${from}>${to}`)) return []
    if (random.below(100) < this.lossPercent) return []
    const slowMs = this.slowLinks.size === 0 ? 0 : (this.slowLinks.get(`${from}>${to}`) ?? 0)
    const delay = (): number => slowMs + 0.2 + random.below(30) / 10 + (random.below(50) === 0 ? random.below(200) : 0)
    return random.below(100) < 1 ? [delay(), delay()] : [delay()]
  }

  diskLatencyMs(random: Random, raftId: number): number {
    return 0.5 + random.below(20) / 10 + (this.slowDisks.has(raftId) ? random.below(300) : 0)
  }

  /** Blocks all links between the members of `side` and the others. */
  part(ids: Iterable<number>, side: ReadonlySet<number>): void {
    const all = [...ids]
    for (const from of all) for (const to of all) if (side.has(from) !== side.has(to)) this.cut.add(`${from}>${to}`)
  }

  heal(): void {
    this.cut.clear()
    this.lossPercent = 0
    this.slowDisks.clear()
    this.slowLinks.clear()
  }
}
