/** The protocol of authorization plugins. Source: https://docs.docker.com/engine/extend/plugins_authorization/. */
import { failedPrecondition, messageOf, permissionDenied } from '../../shared/base/errors.ts'
import type { PluginCatalog } from './catalog.ts'
import { flag, object, text } from './shape.ts'

const VERDICT = object({ Allow: flag, Msg: text })

/** Asks the configured plugins in order. All must agree. An unreachable plugin counts as a refusal. */
export class PluginAuthorization {
  readonly #catalog: PluginCatalog
  readonly #configured: () => readonly string[]
  /**
   * Managed plugins that a user has disabled, with a request that the plugins allowed. They are no longer asked: a
   * disabled plugin cannot respond, so all requests would fail.
   */
  readonly #disabled = new Set<string>()

  /** @param configured returns the names of `--authorization-plugin`, which SIGHUP can change */
  constructor(catalog: PluginCatalog, configured: () => readonly string[]) {
    this.#catalog = catalog
    this.#configured = configured
  }

  /** @throws failed-precondition `authorization-plugin-missing` */
  async start(): Promise<void> {
    for (const name of this.names()) {
      await this.#catalog
        .withRetries(() => this.#catalog.find('authz', name))
        .catch((error: unknown) => {
          throw failedPrecondition(
            'authorization-plugin-missing',
            `--authorization-plugin=${name}: ${messageOf(error)}`,
          )
        })
    }
  }

  /** Returns the plugins that are asked. */
  names(): readonly string[] {
    return [...new Set(this.#configured())].filter(
      (name) => !this.#disabled.has(name) && !this.#disabled.has(`${name}:latest`),
    )
  }

  /** Call this when a user has enabled a managed plugin, or is disabling it. */
  setEnabled(name: string, enabled: boolean): void {
    if (enabled) this.#disabled.delete(name)
    else if (this.names().some((each) => name === each || name === `${each}:latest`)) this.#disabled.add(name)
  }

  /** @throws permission-denied `authorization-denied`; failed-precondition `authorization-failed` */
  async check(phase: 'AuthZReq' | 'AuthZRes', body: object): Promise<void> {
    for (const name of this.names()) {
      const { Allow, Msg } = await this.#catalog
        .call('authz', name, { method: `AuthZPlugin.${phase}`, body, reply: VERDICT })
        .catch((error: unknown) => {
          throw failedPrecondition('authorization-failed', `plugin ${name} failed with error: ${messageOf(error)}`, {
            facts: { status: 500 },
          })
        })
      if (!Allow) throw permissionDenied('authorization-denied', `authorization denied by plugin ${name}: ${Msg}`)
    }
  }
}
