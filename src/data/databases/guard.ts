/** Checks a task's database before the task is prepared or started, and reports the data locations of running tasks. */
import { isDeepStrictEqual } from 'node:util'
import { DataPlace, type Task } from '../../../proto/gen/objects.ts'
import type { PlaceReport } from '../../../proto/gen/volumes.ts'
import type { ContainerData } from '../../engine/contract.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import { mayHang } from '../../runtime/file-jobs/index.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { SELF_UPGRADE_LABEL } from '../../shared/releases/database-upgrades.ts'
import { failedPrecondition, messageOf } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { listDataMounts, locateDirectory } from '../../shared/service-spec/data-mounts.ts'
import { containerName } from '../../shared/service-spec/templates.ts'
import { userNamespaceOf, type Executor, type TaskController } from '../../worker/index.ts'
import { listServerVersions } from './programs.ts'
import { formatMissingDatabase, formatOtherCopy, formatOtherVersion } from './refusals.ts'

export interface GuardComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly engine: ContainerEngine
  report(report: PlaceReport, signal: AbortSignal): Promise<unknown>
}

/** The polling interval starts short, because a new server creates its files within seconds. */
const POLL_BACKOFF: BackoffSchedule = { firstMs: 250, maxMs: 60_000 }

/**
 * Wraps an executor with the database check and the reports of data locations.
 *
 * @throws failed-precondition `database-version`, `database-missing` (from a controller's `prepare` and `start`)
 */
export function withDataGuard(executor: Executor, components: GuardComponents): Executor {
  return {
    leftovers: () => executor.leftovers(),
    removeLeftover: (taskId) => executor.removeLeftover(taskId),
    controller: (task) => withReports(withCheck(executor.controller(task), task, components), task(), components),
  }
}

/** Checks before each start, because a disk may be missing after a reboot, and a restore by hand may have failed. */
function withCheck(controller: TaskController, currentTask: () => Task, components: GuardComponents): TaskController {
  const findData = () => components.engine.findData(containerName(currentTask()))
  let hasPassed = false
  let hasStarted = false
  // A failed preparation would end the task, so only `start` checks a container that has run or was stopped.
  const isNew = (): boolean => !hasStarted && currentTask().status?.process === undefined
  return {
    ...controller,
    async prepare(signal) {
      await controller.prepare(signal)
      const task = currentTask()
      const { earlierDatabase: earlier } = task
      if (earlier === undefined || hasPassed || !isNew()) return
      // A plugin may provide its volume only after the old task has stopped. In that case, `start` does the check.
      // eslint-disable-next-line essaim/no-discarded-errors -- `start` repeats the check, and throws
      const data = await findData().catch(() => undefined)
      if (data === undefined) return
      await checkDatabase(components, { task, earlier, data }, signal)
      hasPassed = true
    },
    async start(signal, progress) {
      const task = currentTask()
      const { earlierDatabase: earlier } = task
      const isChecked = hasPassed && isNew()
      if (earlier !== undefined && !isChecked)
        await checkDatabase(components, { task, earlier, data: await findData() }, signal)
      hasPassed = true
      await controller.start(signal, progress)
      hasStarted = true
    },
  }
}

interface Start {
  readonly task: Task
  readonly earlier: DataPlace
  readonly data: ContainerData
}

/**
 * Checks that the server will find the database of its slot, and that it can open the files.
 *
 * @throws failed-precondition `database-version`, `database-missing`
 */
async function checkDatabase(components: GuardComponents, start: Start, signal: AbortSignal): Promise<void> {
  const { task, earlier } = start
  const { server } = start.data
  if (server?.kind !== earlier.kind || server.isInMemory) return
  const found = server.databases.find(
    ({ isDeclared, path }) => isDeclared || (!earlier.isDeclared && path === earlier.path),
  )
  if (found === undefined && earlier.mayLeave) return
  const hasChangedDisk = earlier.nodeId !== task.nodeId && listOwnDirectories(task, start.data).includes(earlier.source)
  if (found?.source === earlier.source && hasChangedDisk && !earlier.mayLeave)
    throw failedPrecondition('database-missing', formatOtherCopy(task, earlier))
  const files = (found ?? earlier).version
  const versions = await findVersions(components, task, files, signal)
  const [program = files] = versions
  const canOpen = versions.length === 0 || versions.includes(files)
  if (found !== undefined && canOpen) return
  // An image that upgrades the files itself may also move them, so only require the same volume. It may contain the old
  // server too.
  const keepsSource = server.paths.some((path) => locateDirectory(task.spec, path)?.mount.source === earlier.source)
  const needsUpgrade = !canOpen || (Number(program) > Number(files) && keepsSource)
  if (needsUpgrade && task.serviceAnnotations?.labels[SELF_UPGRADE_LABEL] !== 'true')
    throw failedPrecondition('database-version', formatOtherVersion({ ...(found ?? earlier), program }))
  if (found === undefined && !(needsUpgrade && keepsSource))
    throw failedPrecondition('database-missing', formatMissingDatabase(task, earlier, server.paths))
}

/**
 * Returns the major versions of PostgreSQL in the task's image, with its default first. Returns none if they, or the
 * version of the `files`, are unknown.
 */
async function findVersions(
  components: GuardComponents,
  task: Task,
  files: string,
  signal: AbortSignal,
): Promise<readonly string[]> {
  if (files === '') return []
  const { Image, Config } = await components.engine.inspect(containerName(task))
  const declared = Config.Env.flatMap((entry) => /^PG_MAJOR=([\d.]+)$/.exec(entry)?.[1] ?? [])
  // The official images declare their version, so an ordinary restart needs no temporary container.
  if (declared.includes(files)) return declared
  const versions = await listServerVersions(components, { image: Image, userNamespace: userNamespaceOf(task) }, signal)
  // A hardened image may have no shell.
  return versions.length > 0 ? versions : declared
}

function withReports(controller: TaskController, task: Task, components: GuardComponents): TaskController {
  const hasData = task.earlierDatabase !== undefined || listDataMounts(task.spec).length > 0
  if (!hasData || task.jobIteration !== undefined || task.oneOff !== undefined) return controller
  return {
    ...controller,
    async wait(signal) {
      const ended = new AbortController()
      // `keepReporting` rejects only when the signal aborts its sleep.
      void whenSettled(keepReporting(components, task, ended.signal))
      return await controller.wait(signal).finally(() => ended.abort())
    },
  }
}

/**
 * Reports the task's data locations whenever they change, and repeats the report every minute. The leader may have
 * ignored an earlier report, or its store may have been restored from a backup.
 */
async function keepReporting(components: GuardComponents, task: Task, signal: AbortSignal): Promise<void> {
  const { clock, engine, logger } = components
  let reported: readonly DataPlace[] = []
  for (let polls = 1; ; polls += 1) {
    const pauseMs = computeBackoffMs(POLL_BACKOFF, polls)
    try {
      const data = await engine.findData(containerName(task))
      const places = toPlaces(task, data)
      if (data.server === undefined && places.length === 0) return
      if (pauseMs === POLL_BACKOFF.maxMs || !isDeepStrictEqual(places, reported))
        await components.report({ taskId: task.id, places }, signal)
      reported = places
    } catch (error) {
      logger.debug({ taskId: task.id, error: messageOf(error) }, 'cannot report where a task has its data; retrying')
    }
    await sleep(clock, pauseMs, signal)
  }
}

/**
 * Returns the task's writable host directories on this node's local disks. A directory that is declared as a volume
 * with the `bind` option is listed under the volume's name.
 */
function listOwnDirectories({ spec }: Task, { hostDirectories }: ContainerData): readonly string[] {
  const declared = listDataMounts(spec).filter(({ readOnly, volume }) => {
    const { o: options = '', device = '' } = volume?.driverOptions ?? {}
    return !readOnly && /\br?bind\b/.test(options) && !mayHang(device)
  })
  return [...hostDirectories, ...declared.map(({ source }) => source)]
}

function toPlaces(task: Task, data: ContainerData): readonly DataPlace[] {
  const { server } = data
  // If there are several databases, report none, because it is unknown which of them the server uses.
  const databases =
    server?.databases.length === 1 ? server.databases.map((each) => ({ ...each, kind: server.kind })) : []
  // Host directories only tie a task to its node, and the task of a global service never changes nodes anyway.
  const directories = task.slot === 0 ? [] : listOwnDirectories(task, data).map((source) => ({ source }))
  return [...databases, ...directories].map((place) => DataPlace.create(place))
}
