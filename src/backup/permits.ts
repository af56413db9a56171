/** Lets a node add to one repository for as long as its job runs. At other times, a worker reaches no repository. */
import type { Duplex } from 'node:stream'
import { permissionDenied } from '../base/errors.ts'
import { newLocalId } from '../base/ids.ts'
import { Gateway } from './gateway.ts'
import type { RepositoryPermit } from '../peer/calls/backup.ts'
import type { TargetSession } from './session.ts'

interface Granted extends AsyncDisposable {
  readonly permit: RepositoryPermit
  readonly gateway: Gateway
}

export class Permits {
  readonly #byToken = new Map<string, { readonly nodeId: string; readonly gateway: Gateway }>()

  grant(session: TargetSession, repository: string, nodeId: string): Granted {
    const token = newLocalId()
    const gateway = new Gateway(session.target, repository, 'append')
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

  /** Serves a connection until it ends. A permit works once. @throws permission-denied `no-permit` */
  async serve(token: string, nodeId: string, accept: () => Duplex): Promise<void> {
    const granted = this.#byToken.get(token)
    if (granted?.nodeId !== nodeId) throw permissionDenied('no-permit', 'this node has no permit for a backup')
    this.#byToken.delete(token)
    await granted.gateway.serve(accept())
  }
}
