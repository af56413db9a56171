/**
 * Starts, reloads and stops the node daemon. `parts.ts` creates its parts.
 *
 * `start` continues with the containers, networks and mounts of an earlier process, and rejects if any part fails.
 * `stop` leaves them as they are.
 */
import { hostname } from 'node:os'
import { join } from 'node:path'
import { chmodSync, mkdirSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import { systemClock, type Clock } from '../shared/base/clock.ts'
import { isSystemError } from '../shared/base/errors.ts'
import { Faults } from '../shared/base/faults.ts'
import type { Startable } from '../shared/base/lifecycle.ts'
import type { Logger } from '../shared/base/logger.ts'
import { CheckedClock } from './checked-clock.ts'
import { type Configuration } from './config/configuration.ts'
import { withoutCredentials } from '../shared/base/urls.ts'
import { checkListeners } from './serve-api/listeners.ts'
import { checkDefaultRuntime } from './config/part-settings.ts'
import { raiseEpollLimit } from './process/epoll-limit.ts'
import type { EventBus } from './events/event-bus.ts'
import { startParts, stopParts, type Basics, type DaemonStop } from './node-part.ts'
import { createParts } from './parts.ts'
import { readMachineFacts, type MachineFacts } from './wiring/machine.ts'

export interface Essaimd extends Startable {
  readonly faults: Faults
  /**
   * Applies the settings that can change while the daemon runs (RELOADABLE). Logs a warning for each other changed
   * setting.
   */
  reload(configuration: Configuration): void
  /**
   * Stops the daemon. Containers keep running, except when the machine shuts down: then they are ended within
   * `shutdownTimeoutSeconds`.
   */
  stop(options?: DaemonStop): Promise<void>
}

export interface EssaimdOptions {
  readonly configuration: Configuration
  readonly logger: Logger
  readonly clock?: Clock
}

/**
 * Other users of the machine must not reach the files inside, because a container can give its files any mode, such as
 * setuid. `chmod` corrects directories that an earlier version created with mode 0711.
 */
const DATA_ROOT_MODE = 0o710

export function createEssaimd({ configuration, logger, clock = createDaemonClock(logger) }: EssaimdOptions): Essaimd {
  const { dataRoot, execRoot } = configuration
  mkdirSync(execRoot, { recursive: true, mode: 0o711 })
  mkdirSync(dataRoot, { recursive: true, mode: DATA_ROOT_MODE })
  chmodSync(dataRoot, DATA_ROOT_MODE)
  const checked = new CheckedClock({ clock, logger }, join(dataRoot, 'clock.json'))
  const faults = new Faults({ clock, logger })
  const basics: Basics = { configuration, clock: checked.clock, logger, faults }
  const machine = readMachineFacts(basics)
  const { stages, bus } = createParts(basics, machine)
  return {
    faults,
    async start() {
      // Check these first: a start that is refused because of its settings must not change anything.
      checkListeners(configuration)
      raiseEpollLimit(logger)
      await startParts(stages)
      checked.start()
    },
    reload: (next) => reload(basics, machine, bus, next),
    async stop(options = { withMachine: false }) {
      await Promise.all([stopParts(stages, options), checked.stop()])
    },
  }
}

function reload(basics: Basics, { id, runtimes }: MachineFacts, bus: EventBus, next: Configuration): void {
  const { logger } = basics
  checkDefaultRuntime(next, runtimes)
  for (const name of changedForRestart(basics.configuration, next))
    logger.warn({ setting: name }, 'changed setting takes effect after a restart')
  basics.configuration = { ...basics.configuration, ...pickReloadable(next) }
  const { http, https, exceptions } = basics.configuration.proxies
  const proxies = { http: withoutCredentials(http), https: withoutCredentials(https), exceptions }
  // These are dockerd's words, so that searches in the log keep working.
  logger.info({ ...pickReloadable(next), proxies }, 'Reloaded configuration')
  bus.emit('daemon', 'reload', id, reloadAttributes(basics.configuration, hostname()))
}

/**
 * The settings that SIGHUP can change: those that apply from the next request. dockerd can change some more, which need
 * a restart here.
 */
const RELOADABLE = [
  'labels',
  'logLevel',
  'insecureRegistries',
  'registryMirrors',
  'defaultRuntime',
  'authorizationPlugins',
] as const satisfies readonly (keyof Configuration)[]

type Reloadable = Pick<Configuration, (typeof RELOADABLE)[number]>

function pickReloadable({
  labels,
  logLevel,
  insecureRegistries,
  registryMirrors,
  defaultRuntime,
  authorizationPlugins,
}: Configuration): Reloadable {
  return { labels, logLevel, insecureRegistries, registryMirrors, defaultRuntime, authorizationPlugins }
}

/** Returns the names of changed settings that apply only after a restart. */
function changedForRestart(now: Configuration, next: Configuration): readonly string[] {
  const kept: readonly string[] = [...RELOADABLE, 'warnings']
  return (Object.keys(next) as (keyof Configuration)[]).filter(
    (key) => !kept.includes(key) && !isDeepStrictEqual(now[key], next[key]),
  )
}

/** Returns the attributes of the reload event, with dockerd's names. */
function reloadAttributes(configuration: Configuration, hostname: string): Readonly<Record<string, string>> {
  return {
    debug: String(configuration.logLevel === 'debug'),
    'default-runtime': configuration.defaultRuntime,
    'insecure-registries': JSON.stringify(configuration.insecureRegistries),
    labels: JSON.stringify(configuration.labels),
    name: hostname,
    'registry-mirrors': JSON.stringify(configuration.registryMirrors),
  }
}

/** A failed system call in a periodic check must not crash the daemon. The next period repeats the check. */
function createDaemonClock(logger: Logger): Clock {
  const clock = systemClock()
  const attempt = (action: () => void): void => {
    try {
      action()
    } catch (error) {
      if (!isSystemError(error)) throw error
      logger.warn({ error }, 'a periodic check has failed')
    }
  }
  return { ...clock, every: (periodMs, action) => clock.every(periodMs, () => attempt(action)) }
}
