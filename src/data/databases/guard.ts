/** Checks a database before its task is ready, and reports where running tasks have their data. */
import { isDeepStrictEqual } from 'node:util'
import { DataPlace, type Task } from '../../../proto/gen/objects.ts'
import type { PlaceReport } from '../../../proto/gen/volumes.ts'
import type { ContainerData } from '../../engine/contract.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import { mayHang } from '../../runtime/file-jobs/index.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { SELF_UPGRADE_LABEL } from '../../shared/base/database-upgrades.ts'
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

/** A new server creates its files within seconds. The pause between two looks doubles from the first value to the second. */
const FIRST_PAUSE_MS = 250
const LONGEST_PAUSE_MS = 60_000

export function withDataGuard(executor: Executor, components: GuardComponents): Executor {
  return {
    leftovers: () => executor.leftovers(),
    removeLeftover: (taskId) => executor.removeLeftover(taskId),
    controller: (task) => withReports(withCheck(executor.controller(task), task(), components), task(), components),
  }
}

function withCheck(controller: TaskController, task: Task, components: GuardComponents): TaskController {
  const { earlierDatabase: earlier } = task
  if (earlier === undefined) return controller
  const findData = () => components.engine.findData(containerName(task))
  let hasPassed = false
  return {
    ...controller,
    async prepare(signal) {
      await controller.prepare(signal)
      // A plugin may give its volume only after the old task has stopped. The start then checks it.
      // eslint-disable-next-line essaim/no-discarded-errors -- `start` repeats the check, and throws
      const data = hasPassed ? undefined : await findData().catch(() => undefined)
      if (data === undefined) return
      await checkDatabase(components, { task, earlier, data }, signal)
      hasPassed = true
    },
    async start(signal, launched) {
      if (!hasPassed) await checkDatabase(components, { task, earlier, data: await findData() }, signal)
      hasPassed = true
      await controller.start(signal, launched)
    },
  }
}

interface Start {
  readonly task: Task
  readonly earlier: DataPlace
  readonly data: ContainerData
}

/** @throws failed-precondition `database-version`, `database-missing` */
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
  const program = await findOtherVersion(components, task, files, signal)
  if (program === undefined) {
    if (found !== undefined) return
    throw failedPrecondition('database-missing', formatMissingDatabase(task, earlier, server.paths))
  }
  if (task.serviceAnnotations?.labels[SELF_UPGRADE_LABEL] !== 'true')
    throw failedPrecondition('database-version', formatOtherVersion({ ...(found ?? earlier), program }))
  // Such an image may also move the files within their volume.
  const keepsSource = server.paths.some((path) => locateDirectory(task.spec, path)?.mount.source === earlier.source)
  if (found === undefined && !keepsSource)
    throw failedPrecondition('database-missing', formatMissingDatabase(task, earlier, server.paths))
}

/** Returns the major version of the image's PostgreSQL, if it is known and the image has no server for these files. */
async function findOtherVersion(components: GuardComponents, task: Task, files: string, signal: AbortSignal) {
  if (files === '') return undefined
  const { Image, Config } = await components.engine.inspect(containerName(task))
  // The official images say it, so an ordinary restart needs no further container.
  if (Config.Env.includes(`PG_MAJOR=${files}`)) return undefined
  const versions = await listServerVersions(components, { image: Image, userNamespace: userNamespaceOf(task) }, signal)
  return versions.includes(files) ? undefined : versions[0]
}

function withReports(controller: TaskController, task: Task, components: GuardComponents): TaskController {
  const hasData = task.earlierDatabase !== undefined || listDataMounts(task.spec).length > 0
  if (!hasData || task.jobIteration !== undefined || task.oneOff !== undefined) return controller
  return {
    ...controller,
    async wait(signal) {
      const ended = new AbortController()
      // It rejects only when its pause is aborted.
      void whenSettled(keepReporting(components, task, ended.signal))
      return await controller.wait(signal).finally(() => ended.abort())
    },
  }
}

/** Reports each change, and then once a minute: the leader may have ignored a report, or was restored from a backup. */
async function keepReporting(components: GuardComponents, task: Task, signal: AbortSignal): Promise<void> {
  const { clock, engine, logger } = components
  let reported: readonly DataPlace[] = []
  for (let pauseMs = FIRST_PAUSE_MS; ; pauseMs = Math.min(pauseMs * 2, LONGEST_PAUSE_MS)) {
    try {
      const data = await engine.findData(containerName(task))
      const places = toPlaces(task, data)
      if (data.server === undefined && places.length === 0) return
      if (pauseMs === LONGEST_PAUSE_MS || !isDeepStrictEqual(places, reported))
        await components.report({ taskId: task.id, places }, signal)
      reported = places
    } catch (error) {
      logger.debug({ taskId: task.id, error: messageOf(error) }, 'cannot report where a task has its data; retrying')
    }
    await sleep(clock, pauseMs, signal)
  }
}

/** Returns the task's writable directories on this node's own disks. One that is declared as a volume has that volume's name. */
function listOwnDirectories({ spec }: Task, { hostDirectories }: ContainerData): readonly string[] {
  const declared = listDataMounts(spec).filter(({ readOnly, volume }) => {
    const { o: options = '', device = '' } = volume?.driverOptions ?? {}
    return !readOnly && /\br?bind\b/.test(options) && !mayHang(device)
  })
  return [...hostDirectories, ...declared.map(({ source }) => source)]
}

function toPlaces(task: Task, data: ContainerData): readonly DataPlace[] {
  const { server } = data
  // Among several, the server's own database is not known.
  const databases =
    server?.databases.length === 1 ? server.databases.map((each) => ({ ...each, kind: server.kind })) : []
  // The task of a global service never changes its node.
  const directories = task.slot === 0 ? [] : listOwnDirectories(task, data).map((source) => ({ source }))
  return [...databases, ...directories].map((place) => DataPlace.create(place))
}
