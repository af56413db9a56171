import type { LogsReply, LogsRequest } from '../../../proto/gen/control.ts'
import type { Volume } from '../../../proto/gen/objects.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Random } from '../../shared/base/random.ts'
import type { ServerStreamHandler } from '../rpc/contract.ts'
import type { Store } from '../store/contract.ts'
import type { SampleFeed } from '../loop/usage.ts'

/** The components that the handlers need. */
export interface ControlParts {
  readonly store: Store
  /**
   * Has all objects, even when `store` shows only one user's objects. A route may use a middleware of another stack.
   */
  readonly wholeStore?: Store
  readonly clock: Clock
  /** For the dates in certificates. Default: the store's clock. */
  readonly systemClock?: Clock
  readonly random: Random
  /** Collects log lines of tasks from their nodes. Expects full ids. */
  readonly logBroker: { readonly logs: ServerStreamHandler<LogsRequest, LogsReply> }
  /** Without it, nodes count with the estimates of their tasks. */
  readonly usage?: SampleFeed
  /** Knows how far the replicas of a volume are behind. Without it, that is unknown. */
  readonly replication?: { readLagsMs(volume: Volume): Readonly<Record<string, number>> }
}
