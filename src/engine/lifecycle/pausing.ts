/** Pauses and unpauses containers. All processes of a paused container are frozen. */
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { endsWithin, sleep } from '../../shared/base/clock.ts'
import { conflict, deadlineExceeded, internalError } from '../../shared/base/errors.ts'
import { allOrNone, untilAborted } from '../../shared/base/lifecycle.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import type { FreezerState } from '../../runtime/container/index.ts'
import type { Container } from '../container.ts'
import { bundleDirectory, cgroupOf, retryLater, type EngineContext } from '../context.ts'
import { startThawWatchdog } from './thaw-watchdog.ts'

/**
 * A process freezes when it next returns from the kernel. This is immediately, unless it is blocked in a device driver.
 */
const FREEZE_TIMEOUT_MS = 5_000
const FREEZE_POLL_MS = 5
/** While essaimd works, it ends a freeze before the watchdog does. */
const WATCHDOG_DELAY_MS = 2_000

/** @throws conflict; internal `still-running` */
export function pause(context: EngineContext, container: Container): Promise<void> {
  return container.queue.run(async () => {
    if (!container.running) throw conflict('container-not-running', `container ${container.id} is not running`)
    if (container.progress.paused) throw conflict('container-paused', `container ${container.id} is already paused`)
    await freeze(context, container).catch((error: unknown) => {
      thaw(context, container)
      throw error
    })
    container.progress.paused = true
    void context.records.note(container.record)
    context.events.container(container, 'pause')
  })
}

async function freeze(context: EngineContext, container: Container): Promise<void> {
  const cgroup = cgroupOf(context, container)
  container.freezes += 1
  context.cgroups.freeze(cgroup, true)
  const state = await awaitFreeze(context, cgroup)
  if (state === 'none') throw interrupted(container)
  if (state === 'partly') {
    throw internalError(
      'still-running',
      `cannot pause container ${container.id}: not all of its processes could be stopped`,
    )
  }
}

/** Signals do not wait in the container's queue, and each one resumes the container. */
function interrupted(container: Container): Error {
  return conflict('pause-interrupted', `cannot pause container ${container.id}: it has ended or received a signal`)
}

/** Returns the outcome of a freeze; `partly` after the timeout. It polls, because the kernel does not notify. */
async function awaitFreeze(context: EngineContext, cgroup: string): Promise<FreezerState> {
  for (let waitedMs = 0; waitedMs <= FREEZE_TIMEOUT_MS; waitedMs += FREEZE_POLL_MS) {
    const state = context.cgroups.freezing(cgroup)
    if (state !== 'partly') return state
    // Cgroup version 1 misses a process that has just begun to wait in vfork(2), until it is asked again.
    context.cgroups.freeze(cgroup, true)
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
    void context.records.note(container.record)
    context.events.container(container, 'unpause')
    return Promise.resolve()
  })
}

/** See `ContainerEngine.whileFrozen`. Queues are entered in the order of the ids, so two calls cannot deadlock. */
export function whileFrozen<T>(
  context: EngineContext,
  containers: readonly Container[],
  limitMs: number,
  work: () => Promise<T>,
) {
  const sorted = [...new Set(containers)].sort((left, right) => left.id.localeCompare(right.id))
  const hold = ([first, ...rest]: readonly Container[]): Promise<T> =>
    first === undefined ? freezeDuring(context, sorted, limitMs, work) : first.queue.run(() => hold(rest))
  return hold(sorted)
}

async function freezeDuring<T>(
  context: EngineContext,
  containers: readonly Container[],
  limitMs: number,
  work: () => Promise<T>,
) {
  const running = containers.filter((container) => container.running)
  const active = running.filter(({ progress }) => !progress.paused)
  const thawed = Promise.withResolvers<undefined>()
  using limits = new DisposableStack()
  try {
    for (const container of active) {
      writeFileSync(markerOf(context, container), '')
      container.thawed = thawed.promise
    }
    await awaitExecStarts(context, active)
    const thawing = context.cgroups.describeThaw(active.map((container) => cgroupOf(context, container)))
    if (active.length > 0) limits.use(await startThawWatchdog(thawing, limitMs + WATCHDOG_DELAY_MS))
    const late = new AbortController()
    const tooLong = deadlineExceeded(
      'freeze-too-long',
      `containers were frozen for ${limitMs / 1_000} s, and have resumed`,
    )
    limits.adopt(
      context.options.clock.after(limitMs, () => late.abort(tooLong)),
      (timer) => timer.clear(),
    )
    // One process that waits for the disk must not keep the others frozen beyond the limit.
    const freezing = allOrNone(active, undefined, (container) => freeze(context, container))
    await untilAborted(freezing, late.signal)
    const result = await untilAborted(work(), late.signal)
    const resumed = running.find((container) => !context.cgroups.isFrozen(cgroupOf(context, container)))
    if (resumed) throw interrupted(resumed)
    return result
  } finally {
    thawed.resolve(undefined)
    for (const container of active) thaw(context, container)
  }
}

/**
 * The runtime refuses to start a command in a frozen container, so a freeze lets those starts finish that have begun.
 * The wait is limited, because a container can make a start hang.
 */
async function awaitExecStarts(context: EngineContext, containers: readonly Container[]): Promise<void> {
  const starts = containers.flatMap(({ execStarts }) => [...execStarts])
  await endsWithin(context.options.clock, FREEZE_TIMEOUT_MS, Promise.all(starts))
}

/** Ends a freeze of `whileFrozen` that a killed daemon has left. A pause by a user stays. */
export function endFreeze(context: EngineContext, container: Container): void {
  if (pathExists(markerOf(context, container))) thaw(context, container)
}

/** Depends on no read, and never throws: a failure is retried. */
function thaw(context: EngineContext, container: Container): void {
  container.thawed = undefined
  const attempt = (): void => {
    // A user may have paused the container before a retry.
    if (!container.progress.paused) context.cgroups.thaw(cgroupOf(context, container))
    rmSync(markerOf(context, container), { force: true })
  }
  try {
    attempt()
  } catch (error) {
    retryLater(context, { action: 'thaw', id: container.id, error }, () => container.queue.run(async () => attempt()))
  }
}

function markerOf(context: EngineContext, container: Container): string {
  return join(bundleDirectory(context, container.id), 'frozen')
}
