/** Pauses and unpauses containers. All processes of a paused container are frozen. */
import { sleep } from '../../base/clock.ts'
import { conflict, internalError } from '../../base/errors.ts'
import type { FreezerState } from '../../runtime/container/index.ts'
import type { Container } from '../container.ts'
import { cgroupOf, type EngineContext } from '../context.ts'

/** A process freezes when it next returns from the kernel. This is at once, unless it is blocked in a device driver. */
const FREEZE_TIMEOUT_MS = 5_000
const FREEZE_POLL_MS = 5

/** @throws conflict; internal `still-running` */
export function pause(context: EngineContext, container: Container): Promise<void> {
  return container.queue.run(async () => {
    if (!container.running) throw conflict('container-not-running', `container ${container.id} is not running`)
    if (container.progress.paused) throw conflict('container-paused', `container ${container.id} is already paused`)
    const cgroup = cgroupOf(context, container)
    context.cgroups.freeze(cgroup, true)
    const state = await awaitFreeze(context, cgroup)
    // Signals do not wait in the container's queue, and each one resumes the container.
    if (state === 'none')
      throw conflict('pause-interrupted', `cannot pause container ${container.id}: it has ended or received a signal`)
    if (state === 'partly') {
      context.cgroups.freeze(cgroup, false)
      throw internalError(
        'still-running',
        `cannot pause container ${container.id}: not all of its processes could be stopped`,
      )
    }
    container.progress.paused = true
    context.records.note(container.record)
    context.events.container(container, 'pause')
  })
}

/** Returns the outcome of a freeze; `partly` after the time limit. It polls, because the kernel does not notify. */
async function awaitFreeze(context: EngineContext, cgroup: string): Promise<FreezerState> {
  for (let waitedMs = 0; waitedMs <= FREEZE_TIMEOUT_MS; waitedMs += FREEZE_POLL_MS) {
    const state = context.cgroups.freezing(cgroup)
    if (state !== 'partly') return state
    await sleep(context.options.clock, FREEZE_POLL_MS)
  }
  return 'partly'
}

/** @throws conflict `container-not-paused` */
export function unpause(context: EngineContext, container: Container): Promise<void> {
  return container.queue.run(() => {
    if (!container.progress.paused) throw conflict('container-not-paused', `container ${container.id} is not paused`)
    context.cgroups.freeze(cgroupOf(context, container), false)
    container.progress.paused = false
    context.records.note(container.record)
    context.events.container(container, 'unpause')
    return Promise.resolve()
  })
}
