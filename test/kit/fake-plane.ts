/** A data plane without a kernel. It applies each state immediately, or when the test asks. */
import type { ClusterNetworkState } from '../../src/overlay/contract.ts'

export class FakePlane {
  state: ClusterNetworkState | undefined
  applied = 0
  /** If false, the test must call `programme`. */
  immediate = true
  omittedIds: readonly string[] = []
  readonly #listeners: ((sequence: number) => void)[] = []

  applyCluster(state: ClusterNetworkState | undefined, omittedIds: readonly string[] = []): void {
    this.omittedIds = omittedIds
    this.state = state
    this.applied += 1
    if (state !== undefined && this.immediate) queueMicrotask(() => this.programme(state.sequence))
  }

  hasFailed(): boolean {
    return false
  }

  reaches(): Promise<boolean> {
    return Promise.resolve(true)
  }

  onProgrammed(listener: (sequence: number) => void): void {
    this.#listeners.push(listener)
  }

  programme(sequence = this.state?.sequence ?? 0): void {
    for (const listener of this.#listeners) listener(sequence)
  }
}
