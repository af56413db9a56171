/** Keeps what essaimd knows about the health of its manager process: its contained bugs, its crashes and its hangs. */
import type { FaultReport } from '../../../proto/gen/status.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { ignoreFailedRequest } from '../../shared/base/errors.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Crash } from '../process/crash-note.ts'

/** After a process has run this long, the end of the one before no longer explains a failed request. */
const RECOVERED_AFTER_MS = 60_000

export class ManagerHealth {
  /** The process runs, but its connection has failed, and essaimd waits for its response. */
  isSilent = false
  readonly #clock: Clock
  readonly #faults: Faults
  readonly #fetchFaults: () => Promise<readonly FaultReport[]>
  #knownFaults: readonly FaultReport[] = []
  #lastCrash: { readonly text: string; untilMs: number } | undefined

  constructor(
    components: { readonly clock: Clock; readonly faults: Faults },
    fetchFaults: () => Promise<readonly FaultReport[]>,
  ) {
    this.#clock = components.clock
    this.#faults = components.faults
    this.#fetchFaults = fetchFaults
  }

  /** Continues "the manager process", if that hangs or has just ended with an error. Otherwise ''. */
  get trouble(): string {
    if (this.isSilent) return 'does not respond'
    const { text = '', untilMs = 0 } = this.#lastCrash ?? {}
    return this.#clock.monotonicMs() < untilMs ? text : ''
  }

  /** Returns the faults that the process has contained. If it does not respond, returns the last known ones. */
  async listFaults(): Promise<readonly FaultReport[]> {
    this.#knownFaults = (await this.#fetchFaults().catch(ignoreFailedRequest)) ?? this.#knownFaults
    return this.#knownFaults
  }

  /** Asks the process now. `trouble` shows a hang only after a minute, when the connection has failed. */
  async responds(): Promise<boolean> {
    return (await this.#fetchFaults().catch(ignoreFailedRequest)) !== undefined
  }

  noteCrash(crash: Crash | undefined): void {
    if (crash === undefined) return
    this.#lastCrash = { text: crash.text, untilMs: Infinity }
    if (crash.isBug) this.#faults.note({ part: 'manager process' }, `it ${crash.text}`)
  }

  /** Call it when a process has started or was adopted. */
  noteStart(): void {
    if (this.#lastCrash?.untilMs === Infinity) this.#lastCrash.untilMs = this.#clock.monotonicMs() + RECOVERED_AFTER_MS
  }

  /** Call it when the process is stopped on purpose. */
  noteStop(): void {
    this.#lastCrash = undefined
  }
}
