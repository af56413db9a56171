/** Responds to the queries of this node's manager (`src/manager/rpc/queries.ts`). */
import type { Clock } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import type { SwarmNode } from '../node/swarm.ts'

export interface QueryLoopComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly swarm: Pick<SwarmNode, 'untilManagerRuns'>
}

export interface QueryLoopOptions<Query> {
  /** For the log, such as "tag queries". */
  readonly name: string
  watch(signal: AbortSignal): AsyncIterable<Query>
  respond(query: Query, signal: AbortSignal): Promise<unknown>
}

const RECONNECT_MS = 1_000

/** Returns a loop that stays connected to the manager. The manager limits the number of open queries. */
export function queryLoop<Query>(
  components: QueryLoopComponents,
  { name, watch, respond }: QueryLoopOptions<Query>,
): ReconcileLoop {
  const { logger, swarm } = components
  // The stream of queries breaks whenever the manager stops, so this is no warning. The next leader asks again.
  const disconnected = (error: unknown): void => logger.debug({ reason: messageOf(error) }, `${name} are interrupted`)
  const serve = async (signal: AbortSignal): Promise<void> => {
    for await (const query of watch(signal)) respond(query, signal).catch(disconnected)
  }
  return new ReconcileLoop(components, {
    part: `responses to ${name}`,
    failed: `cannot respond to ${name}`,
    periodMs: RECONNECT_MS,
    async round(signal) {
      await swarm.untilManagerRuns(signal)
      await serve(signal).catch(disconnected)
    },
  })
}
