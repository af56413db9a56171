/** Finds out where a container keeps its data, from its image and its files. It need not have started. */
import { posix } from 'node:path'
import { isWithin, mayHang, runFileJob } from '../../runtime/file-jobs/index.ts'
import { hasClass, systemErrorCode } from '../../shared/base/errors.ts'
import type { Database, DatabaseServer } from '../../shared/service-spec/databases.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import type { ContainerData, FoundDatabase } from '../contract.ts'
import { findSuspect } from '../lifecycle/database-servers.ts'
import type { MountRecord } from '../record.ts'
import { holdView } from './files-view.ts'

/** Every node has these folders, and none of them has a service's data. */
const SYSTEM_FOLDER = /^\/($|(proc|sys|dev|run|var\/run)(\/|$))/

export async function findContainerData(context: EngineContext, container: Container): Promise<ContainerData> {
  // This keeps the files of a stopped container mounted.
  using _root = await holdView(context, container, '/')
  const mounts = container.mounts.map((mount) => ({ ...mount, readOnly: !mount.rw }))
  const server = (await findSuspect(context, container, mounts))?.server
  const hostFolders = await listHostFolders(context, container)
  if (server === undefined) return { hostFolders }
  const paths = server.folders.map((folder) => posix.resolve(folder))
  const databases = await findDatabases(context, container, { ...server, folders: paths })
  const isInMemory = paths.some((path) => findMount(container, path)?.kind === 'tmpfs')
  return { hostFolders, server: { kind: server.database.kind, paths, isInMemory, databases } }
}

const isLasting = (mount: MountRecord | undefined): mount is MountRecord =>
  mount?.rw === true && (mount.kind === 'bind' || (mount.kind === 'volume' && mount.anonymous !== true))

function findMount({ mounts }: Container, path: string): MountRecord | undefined {
  const around = mounts.filter(({ destination }) => isWithin(path, destination))
  return around.toSorted((left, right) => right.destination.length - left.destination.length)[0]
}

async function listHostFolders({ options: { clock } }: EngineContext, { mounts }: Container) {
  const folders: string[] = []
  for (const { kind, rw, source } of mounts) {
    if (kind !== 'bind' || !rw || SYSTEM_FOLDER.test(source) || mayHang(source)) continue
    if ((await runFileJob('kindOf', source, { clock, mayHang: false })) === 'folder') folders.push(source)
  }
  return folders
}

async function findDatabases(
  context: EngineContext,
  container: Container,
  { database, folders }: DatabaseServer,
): Promise<readonly FoundDatabase[]> {
  for (const folder of folders) {
    const own = (await search(context, container, database, folder)).find(({ path }) => path === folder)
    if (own !== undefined) return toLasting(container, { ...own, isDeclared: true })
  }
  if (folders.some((folder) => isLasting(findMount(container, folder)))) return []
  // A settings file or a script may name another folder. Then only the files can tell.
  const found: FoundDatabase[] = []
  for (const { destination } of container.mounts.filter(isLasting))
    for (const files of await search(context, container, database, destination))
      found.push(...toLasting(container, { ...files, isDeclared: false }))
  return found
}

/** Returns nothing if the files end with the container. */
function toLasting(container: Container, files: Omit<FoundDatabase, 'source' | 'folder'>): readonly FoundDatabase[] {
  const mount = findMount(container, files.path)
  if (!isLasting(mount)) return []
  const folder = posix.resolve('/', mount.subpath ?? '', posix.relative(mount.destination, files.path)).slice(1)
  return [{ ...files, source: mount.name ?? mount.source, folder }]
}

async function search(context: EngineContext, container: Container, { files }: Database, path: string) {
  using held = await holdView(context, container, path)
  const options = { clock: context.options.clock, mayHang: held.mayHang }
  try {
    return await runFileJob('findDatabaseFiles', { view: held.view, files }, options)
  } catch (error) {
    // The mount is a single file, or a folder that the start would create.
    if (hasClass(error, 'conflict', 'not-found') || systemErrorCode(error) === 'ENOENT') return []
    throw error
  }
}
