/** Decides which faults share a cycle, and which of them a cycle has really tested. Pure. */
import { toRule, type Fault } from './plan.ts'
import type { CycleResult, Outcome } from './session.ts'

export class FaultQueue {
  readonly #waiting: Set<Fault>
  readonly #maxTogether: number
  /** Another fault may have kept these from their calls. */
  readonly #solitary = new Set<Fault>()
  /** Their starts were refused. The checks after a later start cover them. */
  readonly #unchecked: (readonly [Fault, Outcome])[] = []

  constructor(faults: readonly Fault[], maxTogether: number) {
    this.#waiting = new Set(faults)
    this.#maxTogether = maxTogether
  }

  get mayDefer(): boolean {
    return this.#unchecked.length + 1 < this.#maxTogether && this.#waiting.size > 1
  }

  get hasUnchecked(): boolean {
    return this.#unchecked.length > 0
  }

  /** Returns the faults for the next cycle, or none at the end. */
  peek(): readonly Fault[] {
    const [first] = this.#waiting
    if (first === undefined) return []
    // A lasting fault would also fail the calls of the others.
    const canShare = (fault: Fault): boolean =>
      fault.mode === 'once' && fault.host === first.host && !this.#solitary.has(fault)
    if (!canShare(first)) return [first]
    const byShape = Map.groupBy([...this.#waiting].filter(canShare), ({ shape }) => shape)
    return [...byShape.values()].flatMap((faults) => faults.slice(0, 1)).slice(0, this.#maxTogether)
  }

  /** Takes the result of a cycle, and returns the faults that are done. Harm counts against all that were involved. */
  settle(faults: readonly Fault[], result: CycleResult): readonly (readonly [Fault, Outcome])[] {
    const { failed, isDeferred = false, ...outcome } = result
    const isAlone = faults.length === 1
    for (const fault of isAlone ? faults : this.#selectTested(faults, result)) {
      this.#waiting.delete(fault)
      this.#unchecked.push([fault, { ...outcome, failedCalls: isAlone ? failed.length : 1 }])
    }
    if (isDeferred) return []
    const { harm } = result
    return this.#unchecked.splice(0).map(([fault, own]) => [fault, harm === undefined ? own : { ...own, harm }])
  }

  #selectTested(faults: readonly Fault[], { failed, refusal, harm }: CycleResult): readonly Fault[] {
    const struck = [...new Set(failed.flatMap((call) => faults.find((fault) => toRule(fault).match.test(call)) ?? []))]
    if (harm !== undefined) return struck.length > 0 ? struck : faults
    // The failure that has ended the operation hides the effects of the earlier ones, so those are repeated.
    if (refusal !== undefined && struck.length > 0) return struck.slice(-1)
    for (const fault of faults) this.#solitary.add(fault)
    return struck
  }
}
