/**
 * Implements `essaim stack run --at` on the node. The earlier data is copied into anonymous volumes, so the copies are
 * deleted with their task.
 */
import assert from 'node:assert/strict'
import { posix } from 'node:path'
import type { Task, Task_EarlierData as EarlierData } from '../../../proto/gen/objects.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { DATABASES } from '../../shared/service-spec/databases.ts'
import { containerName } from '../../shared/service-spec/templates.ts'
import type { Executor, TaskController } from '../../worker/index.ts'
import type { VolumeComponents } from '../../worker/volumes/contract.ts'

interface Components {
  readonly clock: Clock
  readonly engine: ContainerEngine
  readonly volumes: Pick<VolumeComponents, 'extensions'> | undefined
}

/** Wraps an executor so that it fills the volumes of a one-off task with earlier data before the task starts. */
export function withEarlierData(executor: Executor, components: Components): Executor {
  return {
    leftovers: () => executor.leftovers(),
    removeLeftover: (taskId) => executor.removeLeftover(taskId),
    controller: (task) => withCopies(executor.controller(task), task(), components),
  }
}

function withCopies(controller: TaskController, task: Task, components: Components): TaskController {
  const earlier = task.oneOff?.earlier
  if (earlier === undefined) return controller
  let isFilled = false
  return {
    ...controller,
    async prepare(signal) {
      await controller.prepare(signal)
      if (!isFilled) await fillVolumes(components, containerName(task), earlier, signal)
      isFilled = true
    },
    async start(signal, progress) {
      await controller.start(signal, progress)
      const database = DATABASES.find(({ kind }) => kind === earlier.database)
      if (database === undefined) return
      const { untilSteady } = await import('../backup/readiness.ts')
      await untilSteady(components, containerName(task), database, signal)
    },
  }
}

/**
 * Fills the container's anonymous volumes. Reuses the restore operators, by passing each anonymous volume as the staged
 * volume.
 */
async function fillVolumes(
  { engine, volumes }: Components,
  container: string,
  earlier: EarlierData,
  signal: AbortSignal,
) {
  const { Mounts } = await engine.inspect(container)
  for (const [target, volume] of Object.entries(earlier.volumes)) {
    const { operation } = volume
    const mount = Mounts.find(({ Destination }) => Destination === posix.resolve(target))
    const [operator] = volumes?.extensions().flatMap((extension) => extension.operator?.(volume) ?? []) ?? []
    assert(mount !== undefined && operation !== undefined && operator !== undefined)
    const staged = {
      name: `copy of ${volume.name}`,
      path: mount.Source,
      driver: { name: 'local', options: {} },
      labels: {},
      secret: '',
      dataId: '',
      operationId: operation.id,
      sealed: false,
    }
    await operator.prepare({ volume, operation, staged, signal, progress: () => undefined })
  }
}
