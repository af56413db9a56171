/** Serves the Engine API on the sockets that the configuration names. */
import type { ControlClient } from '../../api/control-client.ts'
import { createApiServer } from '../../api/server.ts'
import type { MetricsServer } from '../metrics/server.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { taskContainers } from '../node/task-containers.ts'
import type { MachineFacts } from '../wiring/machine.ts'
import { createRoutes, type RouteParts } from './api-routes.ts'
import { openListeners, type ApiListeners } from './listeners.ts'

interface ApiNeeds extends Omit<
  RouteParts,
  keyof MachineFacts | 'configuration' | 'clock' | 'remote' | 'recordAction' | 'warnings'
> {
  readonly machine: MachineFacts
  /** Their routes and warnings are added to those of the engine and the swarm. */
  readonly features: readonly NodePart[]
  readonly control: ControlClient
  readonly metrics: MetricsServer
}

export function createApi(basics: Basics, { machine, features, control, metrics, ...parts }: ApiNeeds): NodePart {
  const { configuration, clock, logger } = basics
  const { swarm, plugins } = parts
  const routes = createRoutes({
    ...parts,
    ...machine,
    clock,
    configuration: () => basics.configuration,
    remote: taskContainers({
      control,
      peers: parts.peers,
      identity: () => swarm.identity(),
      isManager: () => swarm.status().manager,
    }),
    recordAction: (action, seconds) => metrics.recordAction(action, seconds),
    warnings: async () => (await Promise.all(features.map(async (part) => part.warnings?.() ?? []))).flat(),
  })
  const server = createApiServer(
    {
      routes: [...features.flatMap((part) => part.routes ?? []), ...routes],
      authorization: plugins.authorization,
      logger: logger.child({ part: 'api' }),
    },
    { version: machine.version.product, experimental: configuration.experimental },
  )
  let listeners: ApiListeners | undefined
  return {
    async start() {
      listeners = await openListeners(configuration, server, logger)
    },
    stop: () => listeners?.close(),
  }
}
