/**
 * Starts, reloads and stops the node daemon. `parts.ts` creates its parts.
 *
 * `start` continues with the containers, networks and mounts of an earlier process, and rejects if any part fails.
 * `stop` leaves them as they are.
 */
import { chmodSync, mkdirSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import { createApiServer, type ApiServer } from '../api/server.ts'
import { systemClock, type Clock } from '../base/clock.ts'
import type { Startable } from '../base/lifecycle.ts'
import type { Logger } from '../base/logger.ts'
import { createRoutes } from './serve-api/api-routes.ts'
import { withoutCredentials, type Configuration } from './config/configuration.ts'
import { checkListeners, openListeners, type ApiListeners } from './serve-api/listeners.ts'
import { checkDefaultRuntime } from './config/part-settings.ts'
import { raiseEpollLimit } from './process/epoll-limit.ts'
import { Parts } from './parts.ts'
import { taskContainers } from './node/task-containers.ts'

export interface Essaimd extends Startable {
  /**
   * Applies the settings that can change while the daemon runs (RELOADABLE). Logs a warning for each other changed
   * setting.
   */
  reload(configuration: Configuration): void
  /**
   * Stops the daemon. Containers keep running, except when the machine shuts down: then they are ended within
   * `shutdownTimeoutSeconds`.
   */
  stop(options?: { readonly withMachine: boolean }): Promise<void>
}

/** Time limit for ending the manager process. The agent stops first, and uses the rest of the daemon's stop time. */
const MANAGER_END_MS = 1_500

export interface EssaimdOptions {
  readonly configuration: Configuration
  readonly logger: Logger
  readonly clock?: Clock
}

/**
 * Other users of the machine must not reach the files inside, because a container can give its files any mode, such as
 * setuid. With `--userns-remap`, the group is that of the containers. `chmod` corrects folders that an earlier version
 * created with mode 0711.
 */
const DATA_ROOT_MODE = 0o710

export function createEssaimd({ configuration, logger, clock = systemClock() }: EssaimdOptions): Essaimd {
  const { dataRoot, execRoot } = configuration
  mkdirSync(execRoot, { recursive: true, mode: 0o711 })
  mkdirSync(dataRoot, { recursive: true, mode: DATA_ROOT_MODE })
  chmodSync(dataRoot, DATA_ROOT_MODE)
  const parts = new Parts(configuration, clock, logger)
  const api = apiServerOf(parts)
  const unsubscribe = forwardEvents(parts)
  const listening = { hosts: configuration.hosts, group: configuration.group, tls: configuration.tls }
  let listeners: ApiListeners | undefined
  return {
    async start() {
      // Check these first: a start that is refused because of its settings must not change anything.
      checkListeners(listening)
      raiseEpollLimit(logger)
      await startParts(parts)
      listeners = await openListeners(listening, api, logger)
    },
    reload: (next) => reload(parts, next),
    async stop({ withMachine } = { withMachine: false }) {
      for (const end of unsubscribe) end()
      await stopParts(parts, listeners, withMachine)
    },
  }
}

async function startParts(parts: Parts): Promise<void> {
  await parts.remapping?.start()
  await parts.plugins.managed.start()
  await parts.plane.start()
  await parts.images.start()
  await parts.volumes.start()
  await parts.engine.start()
  await parts.plugins.follow()
  await parts.disk.start()
  await parts.builder.start()
  parts.agent.follow()
  await parts.swarm.start()
  // An earlier process may have ended while the node was leaving the swarm.
  if (parts.swarm.status().state === 'inactive') await parts.proxy.assign(undefined)
  parts.attachments.start()
  parts.collection.start()
  parts.devices.watch(parts.clock, () => parts.agent.describe())
  parts.clusterEvents.start()
  parts.tagAnswers.kick()
  parts.ipamAnswers.kick()
  await parts.metrics.start()
}

async function stopParts(parts: Parts, listeners: ApiListeners | undefined, withMachine: boolean): Promise<void> {
  parts.attachments.stop()
  parts.collection.stop()
  parts.disk.stop()
  parts.devices.stop()
  await parts.clusterEvents.stop()
  await parts.tagAnswers.stop()
  await parts.ipamAnswers.stop()
  await parts.globalNetworks.stop()
  await Promise.all([
    listeners?.close(),
    parts.builder.stop().then(() => parts.buildkit.stop()),
    parts.metrics.stop(),
    parts.blobs.stop(),
    parts.agent
      .stop({ returning: !withMachine })
      .then(() => parts.swarm.stop({ keepManager: false, withinMs: MANAGER_END_MS })),
  ])
  await parts.proxy.stop({ withMachine })
  if (withMachine) await parts.engine.endContainers(parts.configuration.shutdownTimeoutSeconds * 1000)
  await parts.engine.stop()
  await parts.plugins.stop({ withMachine })
  await Promise.all([parts.plane.stop(), parts.images.stop(), parts.volumes.stop()])
}

function reload(parts: Parts, next: Configuration): void {
  const { logger, bus, id, hostInfo } = parts
  checkDefaultRuntime(next, parts.runtimes)
  for (const name of changedForRestart(parts.configuration, next))
    logger.warn({ setting: name }, 'changed setting takes effect after a restart')
  parts.configuration = { ...parts.configuration, ...pickReloadable(next) }
  const { http, https, exceptions } = parts.configuration.proxies
  const proxies = { http: withoutCredentials(http), https: withoutCredentials(https), exceptions }
  // These are dockerd's words, so that searches in the log keep working.
  logger.info({ ...pickReloadable(next), proxies }, 'Reloaded configuration')
  bus.emit('daemon', 'reload', id, reloadAttributes(parts.configuration, hostInfo.hostname))
}

function apiServerOf(parts: Parts): ApiServer {
  const { clock, logger, id, hostInfo, version, runtimes, bus, metrics } = parts
  const { images, builder, buildkit, volumes, disk, engine, plane, swarm, agent, control } = parts
  const remote = taskContainers({
    control,
    clock,
    identity: () => swarm.identity(),
    isManager: () => swarm.status().manager,
  })
  const routes = createRoutes({
    remote,
    proxy: parts.proxy,
    configuration: () => parts.configuration,
    hostInfo,
    version,
    runtimes,
    id,
    clock,
    bus,
    images,
    builder,
    buildkit,
    volumes,
    plugins: parts.plugins,
    disk,
    devices: parts.devices,
    engine,
    plane,
    swarm,
    agent,
    recordAction: (action, seconds) => metrics.recordAction(action, seconds),
  })
  return createApiServer(
    { routes, authorization: parts.plugins.authorization, logger: logger.child({ part: 'api' }) },
    { version: version.product, experimental: parts.configuration.experimental },
  )
}

/** Publishes the events of the parts for `docker events`. Returns the functions that unsubscribe. */
function forwardEvents({ bus, engine, images, volumes, agent }: Parts): (() => void)[] {
  return [
    engine.events((event) => bus.publish(event)),
    images.onEvent((event) => bus.emit('image', event.action, event.id, event.attributes)),
    volumes.onEvent((event) => {
      bus.emit('volume', event.action, event.id, event.attributes)
      if (event.action === 'create' || event.action === 'destroy') agent.describe()
    }),
  ]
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
