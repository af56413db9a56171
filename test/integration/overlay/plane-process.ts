/** Runs a data plane in its own process, in the network namespace of its host. hosts.ts sends it commands over IPC. */
import { systemClock, type Clock } from '../../../src/shared/base/clock.ts'
import { EssaimError, messageOf } from '../../../src/shared/base/errors.ts'
import { Faults } from '../../../src/shared/base/faults.ts'
import { createLogger } from '../../../src/shared/base/logger.ts'
import { createNetworkPlane, type ClusterNetworkState, type NetworkPlane } from '../../../src/overlay/index.ts'
import { Kernel } from '../../../src/overlay/linux/kernel.ts'

interface Command {
  readonly id: number
  readonly method: string
  readonly args: readonly unknown[]
}

const [directory = '', extra = '{}'] = process.argv.slice(2)
const { dieAfter, dieBefore, ...options } = JSON.parse(extra) as {
  readonly dieAfter?: number
  readonly dieBefore?: string
}
if (dieAfter !== undefined) process.env['DIE_AFTER'] = String(dieAfter)
if (dieBefore !== undefined) process.env['DIE_BEFORE'] = dieBefore

/** The test triggers audits and retries, so their timers are recorded here. */
const periodic: (() => void)[] = []
const retries: (() => void)[] = []
const RETRY_MS = 500
const real = systemClock()
const clock: Clock = {
  ...real,
  every(_, action) {
    periodic.push(action)
    return { clear: () => undefined }
  },
  after(delayMs, action) {
    if (delayMs !== RETRY_MS) return real.after(delayMs, action)
    retries.push(action)
    return { clear: () => retries.splice(retries.indexOf(action), 1) }
  },
}
const logger = createLogger({ level: 'warn' })
const faults = new Faults({ clock, logger })
const plane = createNetworkPlane({
  execRoot: `${directory}/exec`,
  stateDir: `${directory}/state`,
  clock,
  logger,
  faults,
  resolvConfPath: `${directory}/resolv.conf`,
  ...(dieAfter === undefined && dieBefore === undefined
    ? {}
    : { threadUrl: new URL('./dying-thread.ts', import.meta.url) }),
  ...options,
})

/** Resolves when the kernel has the state. */
function programmed(state: ClusterNetworkState): Promise<void> {
  return new Promise((resolve) => {
    plane.onProgrammed((sequence) => {
      if (sequence >= state.sequence) resolve()
    })
    plane.applyCluster(state)
  })
}

/** Delays the searches for stale flows, as a large connection table would. The result ends that, and counts them. */
function holdSearches(): () => number {
  const released = Promise.withResolvers<undefined>()
  const { run } = Kernel.prototype
  let held = 0
  Kernel.prototype.run = async function (steps, options) {
    const results = await run.call(this, steps, options)
    if (steps[0]?.do !== 'flows.reset') return results
    held += 1
    await released.promise
    return results
  }
  return () => {
    released.resolve(undefined)
    return held
  }
}

let releaseSearches = (): number => 0

async function run(command: Command): Promise<unknown> {
  if (command.method === 'program') return programmed(command.args[0] as ClusterNetworkState)
  if (command.method === 'holdSearches') {
    releaseSearches = holdSearches()
    return undefined
  }
  if (command.method === 'releaseSearches') return releaseSearches()
  if (command.method === 'retry') {
    for (const action of retries.splice(0)) action()
    return plane.localSubnets().then(() => undefined)
  }
  if (command.method === 'audit') {
    for (const action of periodic) action()
    // This call waits in the same queue as the audit.
    return plane
      .localSubnets()
      .then(() => plane.localSubnets())
      .then(() => undefined)
  }
  const method = plane[command.method as keyof NetworkPlane] as (...args: readonly unknown[]) => unknown
  return method.apply(plane, [...command.args])
}

process.on('message', (command: Command) => {
  run(command).then(
    (value) => process.send?.({ id: command.id, value }),
    (thrown: unknown) =>
      process.send?.({
        id: command.id,
        error: messageOf(thrown),
        code: thrown instanceof EssaimError ? thrown.code : '',
      }),
  )
})
process.on('disconnect', () => process.exit(0))
