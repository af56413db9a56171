/**
 * Serves the Engine API to users on every manager, and writes the audit log. docs/design/access.md has the design.
 *
 * While the API is not enabled, only `UserDirectory` runs, and it waits for a change of the cluster's object.
 */
import type { StoredUser } from '../../../proto/gen/objects.ts'
import { dashboardRoutes } from '../../api/routes/access/dashboard.ts'
import { keyRoutes } from '../../api/routes/access/keys.ts'
import { userRoutes, type UserRouteDeps } from '../../api/routes/access/users.ts'
import type { RequestObserver } from '../../api/server.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { AuditLog } from './audit.ts'
import type { UserNeeds } from './contract.ts'
import { UserDirectory } from './directory.ts'
import type { Entrances } from './entrances.ts'

/** How soon a new address of the machine gets into the server's certificate. */
const ADDRESS_CHECK_MS = 60_000

export function createUsers(
  basics: Basics,
  needs: UserNeeds,
): NodePart & { readonly observe: RequestObserver; readonly audit: AuditLog } {
  const { clock, faults } = basics
  const { parts, control, historyStore } = needs
  const logger = basics.logger.child({ part: 'users' })
  const isManager = (): boolean => parts.swarm.status().manager
  const directory = new UserDirectory({ clock, logger, faults, control, isManager, onChange: () => listening.kick() })
  const audit = new AuditLog({ clock, control, historyStore, isEnabled: () => directory.settings !== undefined })
  let entrances: Entrances | undefined
  const rounds = new SerialQueue()
  const reconcile = (): Promise<void> => {
    const round = async (): Promise<void> => {
      if (directory.settings !== undefined && entrances === undefined) {
        const { Entrances } = await import('./entrances.ts')
        entrances = new Entrances({ ...needs, clock, logger, directory, audit }, basics.configuration.execRoot)
      }
      await entrances?.apply(directory.settings)
    }
    return rounds.run(round)
  }
  const listening = new ReconcileLoop(
    { clock, logger, faults },
    { part: 'port for users', failed: 'cannot serve the API to users', periodMs: ADDRESS_CHECK_MS, round: reconcile },
  )
  const settle = async (): Promise<string> => {
    await directory.confirm()
    return reconcile().then(
      () => '',
      (error: unknown) => messageOf(error),
    )
  }
  const address = (): string => parts.swarm.identity()?.advertiseAddress ?? ''
  const passkeys = async () => new (await import('./passkeys.ts')).Passkeys({ clock, control, directory })
  const listAccounts = (user: StoredUser) => directory.listAccounts(user)
  const describeHandover: UserRouteDeps['describeHandover'] = async (...change) =>
    (await import('./handover.ts')).describeHandover(needs, ...change)
  const routeDeps = {
    listAccounts,
    describeHandover,
    control,
    historyStore,
    settle,
    address,
    now: () => clock.wallMs(),
  }
  return {
    routes: [...keyRoutes({ ...routeDeps, passkeys }), ...userRoutes(routeDeps), ...dashboardRoutes(routeDeps)],
    audit,
    observe: (request) => audit.observe(request),
    warnings: () => (listening.failure === '' ? [] : [`Users cannot reach this manager: ${listening.failure}`]),
    start() {
      directory.start()
      parts.swarm.onManagerState(() => directory.start())
    },
    async stop() {
      await Promise.all([directory.stop(), listening.stop()])
      await entrances?.apply(undefined)
    },
  }
}
