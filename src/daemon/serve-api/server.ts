/** Serves the Engine API on the sockets that the configuration names. */
import type { ControlClient } from '../../api/control-client.ts'
import type { ApiRoute } from '../../api/route.ts'
import { API_LIMITS, createApiServer, type ApiServer } from '../../api/server.ts'
import type { GitComponents } from '../../stacks/git/index.ts'
import type { HistoryStore } from '../../monitoring/history/index.ts'
import { guardAgainstHungDisk } from '../conditions/hung-disk-routes.ts'
import type { NodeProbes } from '../conditions/node-probes.ts'
import type { MetricsServer } from '../metrics/server.ts'
import { collectWarnings, type Basics, type NodePart } from '../node-part.ts'
import { taskContainers } from '../node/task-containers.ts'
import { createUsers } from '../users/index.ts'
import type { MachineFacts } from '../wiring/machine.ts'
import { toBuildPurpose } from '../../shared/disk/plan.ts'
import type { DiskCollection } from '../disk/collection.ts'
import { createRoutes, type RouteParts } from './api-routes.ts'
import { createGitPart } from './git.ts'
import { openListeners, type ApiListeners } from './listeners.ts'
import { withComposeAdvice } from '../../api/routes/stacks/stock-compose.ts'

interface ApiNeeds extends Omit<
  RouteParts,
  keyof MachineFacts | 'configuration' | 'clock' | 'remote' | 'recordAction' | 'warnings'
> {
  readonly machine: MachineFacts
  /** The parts that contribute routes and warnings, in addition to the engine and the swarm. */
  readonly features: readonly NodePart[]
  readonly control: ControlClient
  readonly probes: NodeProbes
  readonly metrics: MetricsServer
  readonly historyStore: HistoryStore
  readonly collection: DiskCollection
  readonly upload: GitComponents['upload']
}

export function createApi(basics: Basics, needs: ApiNeeds): NodePart {
  const { configuration, logger, faults } = basics
  const { machine, features, control, historyStore, plugins } = needs
  const parts = toRouteParts(basics, needs, () => collectWarnings([...features, users]))
  const createServer = (connections = API_LIMITS.connections): ApiServer =>
    createApiServer(
      {
        routes,
        authorization: plugins.authorization,
        observe: users.observe,
        logger: logger.child({ part: 'api' }),
        faults,
      },
      { version: machine.version.product, experimental: configuration.experimental, limits: { connections } },
    )
  const filtersItself = (route: ApiRoute): boolean => ofFeatures.includes(route)
  const users = createUsers(basics, { parts, control, historyStore, createServer, filtersItself })
  const git = createGitPart(basics, {
    parts,
    control,
    upload: needs.upload,
    withRoom: (work, isPreview) => needs.collection.withRoom(work, toBuildPurpose(isPreview)),
    audit: users.audit,
  })
  const guard = (route: ApiRoute): ApiRoute =>
    guardAgainstHungDisk({ clock: basics.clock, dataRoot: configuration.dataRoot, probes: needs.probes }, route)
  const ofFeatures = [...features, users].flatMap((part) => part.routes ?? []).map(guard)
  const ofEngine = createRoutes(parts).map((route) => withComposeAdvice(route, parts))
  const routes = [...ofFeatures, ...ofEngine.map(guard)]
  let listeners: ApiListeners | undefined
  return {
    async start() {
      listeners = await openListeners(configuration, createServer(), basics)
      await users.start?.()
      await git.start?.()
    },
    async stop(options) {
      await Promise.all([listeners?.close(), users.stop?.(options), git.stop?.(options)])
    },
  }
}

function toRouteParts(basics: Basics, needs: ApiNeeds, warnings: RouteParts['warnings']): RouteParts {
  const { machine, control, metrics, peers, swarm } = needs
  const parts: RouteParts = {
    ...needs,
    ...machine,
    clock: basics.clock,
    configuration: () => basics.configuration,
    remote: taskContainers({
      control,
      peers,
      identity: () => swarm.identity(),
      isManager: () => swarm.status().manager,
      ownReplicas: () => needs.agent.worker?.replicas() ?? [],
    }),
    recordAction: (action, seconds) => metrics.recordAction(action, seconds),
    warnings,
  }
  return parts
}
