/** What the controller of a container needs from its node. */
import type { LimitFunction } from 'p-limit'
import type { Task, Volume } from '../../../proto/gen/objects.ts'
import type { ContainerEngine } from '../../engine/contract.ts'
import type { BlobSource } from '../../runtime/registry/peer-contract.ts'
import type { AuthConfig } from '../../shared/api-types/images.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { TaskNode } from '../../shared/service-spec/templates.ts'
import type { TaskDependencies } from '../dependencies/index.ts'
import type { TaskNetworks } from './container-request.ts'

/** The functions of the image service (`runtime/image`) that tasks need. */
export interface TaskImages {
  ensure(
    reference: string,
    options: {
      readonly policy: 'missing' | 'always' | 'never'
      readonly auth?: AuthConfig
      readonly peers?: () => readonly BlobSource[]
      readonly signal?: AbortSignal
    },
  ): Promise<unknown>
}

export type TaskEngine = Pick<
  ContainerEngine,
  | 'create'
  | 'startContainer'
  | 'startTask'
  | 'expectRestart'
  | 'stopContainer'
  | 'remove'
  | 'wait'
  | 'inspectBriefly'
  | 'findRestriction'
  | 'inspect'
  | 'logs'
  | 'list'
  | 'events'
  | 'stats'
  | 'hasUnknownRun'
>

export interface ControllerComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly engine: TaskEngine
  readonly images: TaskImages
  /** Limits parallel starts, because they use CPU time, unlike pulls and waits. */
  readonly starts: LimitFunction
  /**
   * Limits parallel creations, which wait for the disk. It is separate from `starts`, so that the first tasks start
   * while the last are created.
   */
  readonly creations: LimitFunction
  node(): TaskNode
  networks(): TaskNetworks
  volumes(): ReadonlyMap<string, Volume>
  dependenciesOf(task: Task, signal: AbortSignal): Promise<TaskDependencies>
  registryAuthKnown(taskId: string, signal: AbortSignal): Promise<void>
  networkSettled(signal: AbortSignal, task: Task): Promise<void>
  /** Returns the nodes that may have the image, as far as known now. */
  peers(reference: string): readonly BlobSource[]
}
