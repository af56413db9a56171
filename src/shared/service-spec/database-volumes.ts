/**
 * Corrects the volumes that the image of a database declares. A server needs one that its image may lack, and a client
 * does not need the server's. Pure.
 */
import { resolvePath } from '../base/clean-path.ts'
import { repositoryOf } from '../syntax/image-reference.ts'
import { DATABASES, findDatabaseServer, listCommands, runsClusterSoftware } from './databases.ts'
import type { ContainerCommand, DatabaseServer } from './databases.ts'

/** Without a directory in its settings, etcd derives one from its name and working directory. A task gets this one. */
export const ETCD_DIRECTORY = '/default.etcd'
/**
 * SQL Server keeps its keys and settings here. `MSSQL_DATA_DIR` is only for new databases. Source: Microsoft's
 * "Configure SQL Server settings with environment variables".
 */
const MSSQL_DIRECTORY = '/var/opt/mssql'
const BITNAMI_IMAGE = /(^|\/)bitnami\w*\//
/** A script may replace the directory, which fails for a mount point. */
const REPLACES_FILES = /(^|[\s;&|])(rm|mv) /

const isWithin = (path: string, directory: string): boolean => `${path}/`.startsWith(directory.replace(/\/*$/, '/'))

/** The paths at which a container has mounts, or volumes of its image. */
export interface MountedPaths {
  readonly all: readonly string[]
  /** Those in which a server could keep its files. */
  readonly writable: readonly string[]
}

/** Returns where a server needs volumes, because its files would otherwise go into the container. */
export function listMissingVolumes(launch: ContainerCommand, { all, writable }: MountedPaths): readonly string[] {
  const server = findDatabaseServer(launch)
  if (server === undefined || server.database.mayHaveNoFiles) return []
  if (REPLACES_FILES.test(toText(launch)) || runsClusterSoftware(launch)) return []
  const hasFiles = (mounted: string): boolean => server.directories.some((directory) => isWithin(directory, mounted))
  const isCovered = (path: string): boolean =>
    all.some((mounted) => isWithin(path, mounted) || (isWithin(mounted, path) && hasFiles(mounted)))
  const paths = needsEtcdDirectory(launch, writable) ? [ETCD_DIRECTORY] : listKnownDirectories(server, launch)
  return paths.filter((path) => !isCovered(path))
}

const toText = ({ command, args, imageCommand = [] }: ContainerCommand): string =>
  [...command, ...args].join(' ') || imageCommand.join(' ')

/** Leaves out what is only a guess, and a directory with a variable, which may differ in the next task. */
function listKnownDirectories({ database, directories }: DatabaseServer, launch: ContainerCommand): readonly string[] {
  const isBitnami = BITNAMI_IMAGE.test(repositoryOf(launch.image))
  const ofBitnami = database.directories.filter((path) => isBitnami && path.startsWith('/bitnami/'))
  // The images of MySQL and MariaDB differ only in that name.
  const own = ofBitnami.find((path) => launch.image.includes(`/${path.split('/')[2]}`))
  const home = database.kind === 'mssql' ? MSSQL_DIRECTORY : own && resolvePath(own, '..')
  const named = directories
    .filter((path) => !database.directories.includes(path) && !/\$|\{\{/.test(path))
    .map((path) => resolvePath('/', path))
    .filter((path) => path !== '/')
  return home === undefined ? named : [home, ...named.filter((path) => !isWithin(path, home))]
}

/**
 * Returns true for an etcd that must be told to use `ETCD_DIRECTORY`. Any other writable mount may be at its working
 * directory, and so have its files.
 */
export function needsEtcdDirectory(launch: ContainerCommand, writable: MountedPaths['writable']): boolean {
  const { database } = findDatabaseServer(launch) ?? {}
  if (database?.kind !== 'etcd' || BITNAMI_IMAGE.test(repositoryOf(launch.image))) return false
  const text = toText(launch) || 'etcd'
  const mayChoose = /data-dir|config-file|^ETCD_(DATA_DIR|CONFIG_FILE)=/m.test([text, ...launch.env].join('\n'))
  // A script could pass the option, and etcd refuses to get both that and the variable.
  const isDirect = listCommands(text, {}).some((command) => database.server.test(command))
  return isDirect && !mayChoose && (writable.length === 0 || writable.includes(ETCD_DIRECTORY))
}

const CLIENT =
  /^(psql|pg_(isready|dump|dumpall|restore)|(create|drop)(db|user)|(mysql|mariadb)(-?(admin|dump))?|mongo(sh|dump|restore|import)?|clickhouse[ -]client)( |$)/
const SHELL_WORD = /^((until|while) )?(! )?/
const HARMLESS = /^(sleep|echo|printf|cat|grep|gzip|gunzip|set|export|test|\[|true|exit|done|fi|[12])( |$)/
/** MongoDB's image declares this beside its data directory. */
const MONGODB_CONFIG_DIRECTORY = '/data/configdb'

/**
 * Returns the volumes of a database's image that stay empty, because the container only runs a client. An unknown
 * command may start the server, so then there are none.
 */
export function listUnusedVolumes(launch: ContainerCommand, imageVolumes: readonly string[]): readonly string[] {
  const database = DATABASES.find(({ image }) => image.test(repositoryOf(launch.image)))
  if (database === undefined || !runsOnlyClients(launch)) return []
  const directories = [...database.directories, MONGODB_CONFIG_DIRECTORY]
  const settings = [toText(launch), launch.dir, ...launch.env].join(' ')
  const isMentioned = (path: string): boolean => settings.includes(path) || settings.includes('PGDATA')
  return imageVolumes.filter((path) => directories.some((each) => isWithin(each, path)) && !isMentioned(path))
}

function runsOnlyClients(launch: ContainerCommand): boolean {
  const [program = ''] = [...launch.command, ...launch.args]
  if (CLIENT.test(program.replace(/^\S*\//, ''))) return true
  // Quoted SQL would look like further commands.
  const script = toText(launch).replaceAll(/"[^"]{0,4000}"|'[^']{0,4000}'/g, '_')
  const commands = listCommands(script, {}).flatMap((command) => listCommands(command.replace(SHELL_WORD, ''), {}))
  return (
    commands.some((command) => CLIENT.test(command)) &&
    commands.every((command) => CLIENT.test(command) || HARMLESS.test(command))
  )
}
