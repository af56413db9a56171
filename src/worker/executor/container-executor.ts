/** Runs tasks as containers of this node's engine. */
import { availableParallelism } from 'node:os'
import pLimit from 'p-limit'
import type { Logger } from '../../shared/base/logger.ts'
import type { BlobSource } from '../../runtime/registry/peer-contract.ts'
import { digestIn } from '../../shared/syntax/image-reference.ts'
import type { ExecutorContext } from '../contract.ts'
import type { ControllerComponents, TaskEngine, TaskImages } from './components.ts'
import { containerController } from './container-controller.ts'
import type { Executor } from './contract.ts'
import { removeContainer } from './task-container.ts'

/** Number of parallel creations. One container can be created while the others wait for the disk. */
const MAX_CONCURRENT_CREATIONS = 8
const TASK_LABEL = 'com.docker.swarm.task.id'

export interface ContainerExecutorComponents {
  readonly logger: Logger
  readonly engine: TaskEngine
  readonly images: TaskImages
  /**
   * Returns nodes as sources for an image's blobs. `ticket` grants the right to fetch them. If an address or the ticket
   * is '', it has not arrived yet, and the source returns an error. Absent if nodes do not share images.
   */
  peers?(nodeIds: readonly string[], ticket: string): readonly BlobSource[]
}

export interface ContainerExecutorOptions {
  /**
   * Number of parallel starts. Default: the number of CPUs plus two, because each start sometimes waits for the
   * kernel.
   */
  readonly maxConcurrentStarts?: number
}

/** Creates the `executor` option of `createWorker`. */
export function containerExecutor(
  components: ContainerExecutorComponents,
  options: ContainerExecutorOptions = {},
): (context: ExecutorContext) => Executor {
  return (context) => {
    const controllers: ControllerComponents = {
      clock: context.clock,
      logger: components.logger,
      engine: components.engine,
      images: components.images,
      creations: pLimit(MAX_CONCURRENT_CREATIONS),
      starts: pLimit(options.maxConcurrentStarts ?? availableParallelism() + 2),
      node: () => context.node(),
      networks: () => context.assigned().networks,
      volumes: () => context.assigned().volumes,
      dependenciesOf: (task, signal) => context.dependencies.dependenciesOf(task, signal),
      registryAuthKnown: (taskId, signal) => context.dependencies.authKnown(taskId, signal),
      networkSettled: (signal, task) => context.networkSettled(signal, task),
      peers: (reference) => {
        const ticket = context.assigned().tickets.get(digestIn(reference)) ?? ''
        return components.peers?.(blobPeers(context), ticket) ?? []
      },
    }
    return {
      controller: (task) => containerController(controllers, task),
      async leftovers() {
        return (await taskContainers(components.engine)).map(({ taskId }) => taskId)
      },
      async removeLeftover(taskId) {
        for (const container of await taskContainers(components.engine)) {
          if (container.taskId === taskId) await removeContainer(components.engine, container.id)
        }
      },
    }
  }
}

function blobPeers(context: ExecutorContext): readonly string[] {
  return [...context.assigned().peers.keys()].filter((nodeId) => nodeId !== context.node().id)
}

async function taskContainers(
  engine: TaskEngine,
): Promise<readonly { readonly id: string; readonly taskId: string }[]> {
  const found = await engine.list({ all: true, size: false, filters: new Map([['label', [TASK_LABEL]]]) })
  return found.flatMap((container) => {
    const taskId = container.Labels[TASK_LABEL]
    return taskId === undefined ? [] : [{ id: container.Id, taskId }]
  })
}
