/** Defines the interface of a part of the node daemon, and starts and stops the parts. */
import type { ApiRoute } from '../api/route.ts'
import type { Clock } from '../shared/base/clock.ts'
import type { Faults } from '../shared/base/faults.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { CreateWorkerFeature } from '../worker/index.ts'
import type { VolumeExtension } from '../worker/volumes/index.ts'
import type { Configuration } from './config/configuration.ts'

/** The components that every part may use. */
export interface Basics {
  /** The current configuration. SIGHUP replaces it. */
  configuration: Configuration
  readonly clock: Clock
  readonly logger: Logger
  /** The bugs that this process has contained. */
  readonly faults: Faults
}

export interface DaemonStop {
  /** True if the machine shuts down. Otherwise containers keep running for the next process. */
  readonly withMachine: boolean
}

export interface NodePart {
  /** Resumes from the state that an earlier process has left. A rejection stops the daemon. */
  start?(): Promise<void> | void
  stop?(options: DaemonStop): Promise<void> | void
  /**
   * Routes that the part adds to the Engine API. A route that is open to roles other than admin must check `ctx.user`.
   */
  readonly routes?: readonly ApiRoute[]
  /** Returns the warnings about this node, for `docker info` and `essaim status`. */
  warnings?(): readonly string[] | Promise<readonly string[]>
  /** Follows the node's assignments and session while the node is in a swarm. */
  readonly workerFeature?: CreateWorkerFeature
  /** Does the work of operations on volumes. The first part that has an operator for one gets it. */
  readonly volumeExtension?: VolumeExtension
}

/** Parts in the order of their start. A stage may use the stages before it, also while it stops. */
export type Stages = readonly (readonly NodePart[])[]

/** Starts one part after another. */
export async function startParts(stages: Stages): Promise<void> {
  for (const part of stages.flat()) await part.start?.()
}

/** Stops the last stage first. The parts of one stage stop at the same time, because systemd limits the total time. */
export async function stopParts(stages: Stages, options: DaemonStop): Promise<void> {
  for (const stage of stages.toReversed()) await Promise.all(stage.map(async (part) => part.stop?.(options)))
}

export async function collectWarnings(parts: readonly Pick<NodePart, 'warnings'>[]): Promise<readonly string[]> {
  return (await Promise.all(parts.map(async (part) => part.warnings?.() ?? []))).flat()
}

/** Returns a part that runs a loop for as long as the daemon runs. */
export function loopPart(loop: { kick(): void; stop(): Promise<void> }): NodePart {
  return { start: () => loop.kick(), stop: () => loop.stop() }
}
