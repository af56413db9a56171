/**
 * Grants a node read or append access to one repository while its job runs. Outside a job, a worker has no access to
 * any repository.
 */
import type { Duplex } from 'node:stream'
import { permissionDenied } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import { Gateway } from './gateway.ts'
import type { RepositoryPermit } from '../../shared/peer/calls/backup.ts'
import type { TargetSession } from './session.ts'

export interface Granted extends AsyncDisposable {
  readonly permit: RepositoryPermit
  readonly gateway: Gateway
}

export class Permits {
  readonly #byToken = new Map<string, { readonly nodeId: string; readonly gateway: Gateway }>()
  readonly #plans = new Map<string, { readonly nodeId: string; readonly plan: string }>()

  grant(session: TargetSession, repository: string, nodeId: string, access: 'append' | 'read' = 'append'): Granted {
    const token = newLocalId()
    const gateway = new Gateway(session.target, repository, access)
    this.#byToken.set(token, { nodeId, gateway })
    return {
      permit: { token, password: session.passwordOf(repository) },
      gateway,
      [Symbol.asyncDispose]: async () => {
        this.#byToken.delete(token)
        await gateway[Symbol.asyncDispose]()
      },
    }
  }

  /** Lets a node read the plan of its restore test, until the result is disposed. */
  offerPlan(nodeId: string, plan: string): Disposable & { readonly token: string } {
    const token = newLocalId()
    this.#plans.set(token, { nodeId, plan })
    return { token, [Symbol.dispose]: () => void this.#plans.delete(token) }
  }

  /**
   * Returns the test plan that was offered to the node under this token.
   *
   * @throws permission-denied `no-permit`
   */
  readPlan(token: string, nodeId: string): string {
    const offered = this.#plans.get(token)
    if (offered?.nodeId !== nodeId) throw permissionDenied('no-permit', 'this node has no permit for a test')
    return offered.plan
  }

  /**
   * Serves a node's connection to its repository until the connection closes. Each permit can be used only once.
   *
   * @throws permission-denied `no-permit`
   */
  async serve(token: string, nodeId: string, accept: () => Duplex): Promise<void> {
    const granted = this.#byToken.get(token)
    if (granted?.nodeId !== nodeId) throw permissionDenied('no-permit', 'this node has no permit for a backup')
    this.#byToken.delete(token)
    await granted.gateway.serve(accept())
  }
}
