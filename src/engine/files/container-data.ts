/** Finds out where a container keeps its data, from its image and its files. It need not have started. */
import { posix } from 'node:path'
import { isWithin, mayHang, runFileJob } from '../../runtime/file-jobs/index.ts'
import { hasClass, systemErrorCode } from '../../shared/base/errors.ts'
import type { Database, DatabaseServer } from '../../shared/service-spec/databases.ts'
import type { Container } from '../container.ts'
import { volumesDirectory, type EngineContext } from '../context.ts'
import type { ContainerData, FoundDatabase } from '../contract.ts'
import { findPossibleServer } from '../lifecycle/database-servers.ts'
import type { MountRecord } from '../record.ts'
import { hasOpenAppendOnlyFile } from './append-only.ts'
import { holdPart } from './files-view.ts'

/** Every node has these directories, and none of them has a service's data. */
const SYSTEM_DIRECTORY = /^\/($|(proc|sys|dev|run|var\/run)(\/|$))/

export async function findContainerData(context: EngineContext, container: Container): Promise<ContainerData> {
  // This keeps the files of a stopped container mounted.
  using _root = await holdPart(context, container, '/')
  const mounts = container.mounts.map((mount) => ({ ...mount, readOnly: !mount.rw }))
  const server = (await findPossibleServer(context, container, mounts))?.server
  const hostDirectories = await listHostDirectories(context, container)
  if (server === undefined) return { hostDirectories }
  const paths = server.directories.map((directory) => posix.resolve(directory))
  const found = await findDatabases(context, container, { ...server, directories: paths })
  const isAppendOnly = server.database.kind === 'redis' && found.length > 0 && hasOpenAppendOnlyFile(context, container)
  const databases = isAppendOnly ? found.map((database) => ({ ...database, isAppendOnly })) : found
  const isInMemory = paths.some((path) => findMount(container, path)?.kind === 'tmpfs')
  return { hostDirectories, server: { kind: server.database.kind, paths, isInMemory, databases } }
}

const isLasting = (mount: MountRecord | undefined): mount is MountRecord =>
  mount?.rw === true && (mount.kind === 'bind' || (mount.kind === 'volume' && mount.anonymous !== true))

function findMount({ mounts }: Container, path: string): MountRecord | undefined {
  const around = mounts.filter(({ destination }) => isWithin(path, destination))
  return around.toSorted((left, right) => right.destination.length - left.destination.length)[0]
}

async function listHostDirectories(context: EngineContext, { mounts }: Container) {
  const { clock } = context.options
  const directories: string[] = []
  for (const { kind, rw, source } of mounts) {
    if (kind !== 'bind' || !rw || SYSTEM_DIRECTORY.test(source) || mayHang(source)) continue
    // The volumes belong to other services.
    if (source === volumesDirectory(context)) continue
    if ((await runFileJob('kindOf', source, { clock, mayHang: false })) === 'directory') directories.push(source)
  }
  return directories
}

async function findDatabases(
  context: EngineContext,
  container: Container,
  { database, directories }: DatabaseServer,
): Promise<readonly FoundDatabase[]> {
  for (const directory of directories) {
    const own = (await search(context, container, database, directory)).find(({ path }) => path === directory)
    if (own !== undefined) return toLasting(container, { ...own, isDeclared: true })
  }
  if (directories.some((directory) => isLasting(findMount(container, directory)))) return []
  // A settings file or a script may name another directory. Then only the files can tell.
  const found: FoundDatabase[] = []
  for (const { destination } of container.mounts.filter(isLasting))
    for (const files of await search(context, container, database, destination))
      found.push(...toLasting(container, { ...files, isDeclared: false }))
  return found
}

/** Returns nothing if the files end with the container. */
function toLasting(container: Container, files: Omit<FoundDatabase, 'source' | 'directory'>): readonly FoundDatabase[] {
  const mount = findMount(container, files.path)
  if (!isLasting(mount)) return []
  const directory = posix.resolve('/', mount.subpath ?? '', posix.relative(mount.destination, files.path)).slice(1)
  return [{ ...files, source: mount.name ?? mount.source, directory }]
}

async function search(context: EngineContext, container: Container, { files }: Database, path: string) {
  using held = await holdPart(context, container, path)
  const options = { clock: context.options.clock, mayHang: held.mayHang }
  try {
    return await runFileJob('findDatabaseFiles', { view: held.view, files }, options)
  } catch (error) {
    // The mount is a single file, or a directory that the start would create.
    if (hasClass(error, 'conflict', 'not-found') || systemErrorCode(error) === 'ENOENT') return []
    throw error
  }
}
