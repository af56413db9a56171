/** The two ways in for users: the TLS port, and the dashboard. Both lead to one gate. */
import type { ApiSettings } from '../../../proto/gen/objects.ts'
import type { TeamDashboard } from './dashboard.ts'
import { Gate, type GateNeeds } from './gate.ts'
import { UserListener } from './listener.ts'

export class Entrances {
  readonly #needs: GateNeeds
  readonly #execRoot: string
  readonly #gate: Gate
  readonly #listener: UserListener
  #dashboard: TeamDashboard | undefined

  constructor(needs: GateNeeds, execRoot: string) {
    this.#needs = needs
    this.#execRoot = execRoot
    this.#gate = new Gate(needs)
    this.#listener = new UserListener(needs, this.#gate)
  }

  /**
   * Opens and closes the dashboard and the API listener. A failure of either does not affect the other. Calls must not
   * overlap.
   */
  async apply(settings: ApiSettings | undefined): Promise<void> {
    this.#gate.endRevoked()
    try {
      await this.#applyDashboard(Boolean(settings?.dashboardDomain))
    } finally {
      await this.#listener.apply(settings?.enabled === true ? settings : undefined)
    }
  }

  async #applyDashboard(isEnabled: boolean): Promise<void> {
    if (isEnabled && this.#dashboard === undefined) {
      const { TeamDashboard } = await import('./dashboard.ts')
      this.#dashboard = new TeamDashboard(this.#needs, this.#gate, this.#execRoot)
    }
    if (isEnabled) await this.#dashboard?.open()
    else this.#dashboard?.close()
  }
}
