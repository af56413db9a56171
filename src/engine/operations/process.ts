/** Starts and stops the engine itself, and runs its regular checks in between. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { endsWithin, type Timer } from '../../shared/base/clock.ts'
import type { DirectoryMapping } from '../../runtime/userns/index.ts'
import { bundleDirectory, parentCgroup, type EngineContext } from '../context.ts'
import type { EngineProcess } from '../contract.ts'
import { hangUp, noteLostClient } from '../io/hang-up.ts'
import { LogRotation } from '../io/output.ts'
import { EndWatch } from '../lifecycle/end-watch.ts'
import { MemoryReserve } from '../lifecycle/memory-reserve.ts'
import { findUnknownRun } from '../lifecycle/quarantined.ts'
import { recover } from '../lifecycle/recovery.ts'
import type { EngineParts } from '../parts.ts'
import { grantNamespace, probeSandbox } from '../user-namespaces.ts'

/**
 * Interval for checking log sizes and processes. conmon does not report the size of logs, and cannot report the end of
 * a process if it has itself been killed or stopped.
 */
const CHECK_PERIOD_MS = 2_000
/** How long `stop` waits for changes in progress. The daemon must exit within 5 s, even if a change hangs. */
const SETTLE_TIMEOUT_MS = 3_000

export function createEngineProcess(parts: EngineParts): EngineProcess {
  const { context, health, forwarding, ending, memory } = parts
  let isStarted = false
  let sandboxMapping: DirectoryMapping | undefined
  let checks: Timer | undefined
  return {
    host(stateRoot) {
      const { options, runtimes, runtime, kernel } = context
      return {
        runtimes: runtimes.map((each) => each.withStateIn(stateRoot)),
        defaultRuntime: runtime(options.defaultRuntime ?? 'crun').withStateIn(stateRoot),
        features: kernel,
        cgroupParent: parentCgroup(context),
      }
    },

    userNamespaceProblem: () => context.userNamespaces.problem,
    holdRemapping: (stack) => context.userNamespaces.hold(grantNamespace(context, stack, [])),
    sandboxMapping: () => sandboxMapping,
    warnings: () => [...context.quarantine.warnings(), ...context.retries.warnings()],
    hasUnknownRun: () => findUnknownRun(context) !== undefined,

    async start() {
      if (isStarted) return
      isStarted = true
      await prepareMachine(context)
      sandboxMapping = await probeSandbox(context)
      const reserve = new MemoryReserve(context)
      void reserve.apply()
      await recover(parts)
      for (const container of context.containerIndex.all()) if (container.running) noteLostClient(container)
      memory.start()
      context.exits.start()
      checks = startChecks(parts, reserve)
    },

    async stop() {
      if (!isStarted) return
      isStarted = false
      checks?.clear()
      memory.stop()
      context.quarantine.stop()
      context.retries.stop()
      health.stop()
      context.exits.stop()
      await settle(context)
      await forwarding.stop()
      await context.leaving.flush()
      for (const container of context.containerIndex.all()) container.hub.abandon()
    },

    endContainers: (withinMs) => ending.endForShutdown(context.containerIndex.all(), withinMs),
  }
}

async function prepareMachine(context: EngineContext): Promise<void> {
  const { execRoot, logger } = context.options
  mkdirSync(join(execRoot, 'containers'), { recursive: true, mode: 0o711 })
  mkdirSync(join(execRoot, 'runtime'), { recursive: true, mode: 0o700 })
  mkdirSync(join(execRoot, 'exits'), { recursive: true, mode: 0o700 })
  context.records.start()
  await context.formerDirectories.start(context.retries)
  await Promise.all([context.userNamespaces.start(), ...context.runtimes.map((runtime) => runtime.prepare(logger))])
  const { problem } = context.userNamespaces
  if (problem !== '') logger.info({ reason: problem }, 'stacks get no user namespaces on this node')
  context.leaving.start()
}

function startChecks({ context, lifecycle, forwarding, ending }: EngineParts, reserve: MemoryReserve): Timer {
  const ends = new EndWatch(context, (container, exitCode) => lifecycle.reportEnd(container, exitCode))
  const rotation = new LogRotation(context, forwarding)
  return context.options.clock.every(CHECK_PERIOD_MS, () => {
    ends.checkAll()
    void reserve.apply()
    void context.records.retry()
    void rotation.run()
    for (const container of context.containerIndex.all()) {
      if (container.checksSinceHangUp === undefined) continue
      void hangUp(container, bundleDirectory(context, container.id), () => ending.kill(container, container.id, 'HUP'))
    }
  })
}

/** Waits for changes in progress, for a limited time. The next start completes the remaining ones. */
async function settle({ containerIndex, options }: EngineContext): Promise<void> {
  const containers = containerIndex.all()
  for (const container of containers) container.restartTimer?.clear()
  const quiet = Promise.all(containers.map((container) => container.queue.run(() => Promise.resolve())))
  if (!(await endsWithin(options.clock, SETTLE_TIMEOUT_MS, quiet)))
    options.logger.warn({}, 'container operation is still in progress; the next start completes it')
}
