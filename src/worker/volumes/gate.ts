/**
 * Holds back the start of a task until it is safe. A task starts only on the data that the store names for its volumes,
 * and an exclusive task only when no other container of its slot runs on this node.
 */
import type { Task, Volume } from '../../../proto/gen/objects.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { KeyedQueue, untilAborted, whenSettled } from '../../shared/base/lifecycle.ts'
import type { Executor, StartProgress, TaskController } from '../executor/contract.ts'

/** The other container may have no runner that would announce its end, so it is polled. */
const RIVAL_POLL_MS = 100

/** The gate's interface to the node's volume loop. */
export interface VolumeAccess {
  /** Returns undefined unless the task can use all its volumes now. @throws why one of them cannot be created */
  usable(task: Task): readonly Volume[] | undefined
  /** Returns true if an operation is bringing a volume of the task to this node. */
  isArriving(task: Task): boolean
  /** Resolves when the result of `usable` may have changed. */
  changed(): Promise<void>
  /** Keeps the volumes from being locked or taken away, until the result is disposed. */
  hold(volumes: readonly Volume[]): Disposable
  beforeStart(task: Task, volumes: readonly Volume[], signal: AbortSignal): Promise<void>
}

/** Returns an executor whose tasks pass the gate. */
export function withGate(executor: Executor, access: VolumeAccess, clock: Clock): Executor {
  const slots = new KeyedQueue()
  return {
    leftovers: () => executor.leftovers(),
    removeLeftover: (taskId) => executor.removeLeftover(taskId),
    controller(task) {
      const controller = executor.controller(task)
      const { exclusive, volumeIds, isPreview } = task()
      // A preview must not start while disk space is short.
      if (!exclusive && volumeIds.length === 0 && isPreview !== true) return withLaterGate(controller, task, access)
      const startAlone = async (signal: AbortSignal, progress?: StartProgress): Promise<void> => {
        signal.throwIfAborted()
        while ((await controller.hasRival?.()) === true) await sleep(clock, RIVAL_POLL_MS, signal)
        await start(controller, task, access, signal, progress)
      }
      return {
        ...controller,
        untilVolumesUsable: (signal) => untilUsable(task, access, signal),
        prepare: (signal) => prepare(controller, task, access, signal),
        async start(signal, progress) {
          if (!exclusive) return start(controller, task, access, signal, progress)
          // A task that waits for its volumes must not block its slot.
          await untilUsable(task, access, signal)
          const { serviceAnnotations, slot } = task()
          const turn = Promise.withResolvers<undefined>()
          const started = slots.run(`${serviceAnnotations?.name ?? ''}.${slot}`, () => {
            turn.resolve(undefined)
            return startAlone(signal, progress)
          })
          void whenSettled(started)
          await untilAborted(turn.promise, signal)
          await started
        },
      }
    },
  }
}

/** A running task gets volumes when its anonymous ones are adopted. Its restarts must then wait for them too. */
function withLaterGate(controller: TaskController, task: () => Task, access: VolumeAccess): TaskController {
  return {
    ...controller,
    start: (signal, progress) =>
      task().volumeIds.length > 0
        ? start(controller, task, access, signal, progress)
        : controller.start(signal, progress),
  }
}

/**
 * Creating the container would create a missing volume. So a task whose data is still elsewhere only fetches its image.
 */
async function prepare(
  controller: TaskController,
  task: () => Task,
  access: VolumeAccess,
  signal: AbortSignal,
): Promise<void> {
  await controller.fetch?.(signal)
  let volumes = access.usable(task())
  for (; volumes === undefined; volumes = access.usable(task())) {
    if (access.isArriving(task())) return
    await untilAborted(access.changed(), signal)
  }
  using _held = access.hold(volumes)
  await controller.prepare(signal)
}

async function start(
  controller: TaskController,
  task: () => Task,
  access: VolumeAccess,
  signal: AbortSignal,
  progress: StartProgress | undefined,
): Promise<void> {
  let volumes = access.usable(task())
  for (; volumes === undefined; volumes = access.usable(task())) await untilAborted(access.changed(), signal)
  using _held = access.hold(volumes)
  await controller.prepare(signal)
  await access.beforeStart(task(), volumes, signal)
  await controller.start(signal, progress)
}

async function untilUsable(task: () => Task, access: VolumeAccess, signal: AbortSignal): Promise<void> {
  while (access.usable(task()) === undefined) await untilAborted(access.changed(), signal)
}
