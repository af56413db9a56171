/**
 * Recognises the servers of known databases. Pure.
 *
 * Managers know only a service's spec, and call `findServiceDatabase`. A node also knows the image, so it recognises
 * more servers. It reports them in `ContainerStatus.database`.
 */
import { TaskState, type TaskSpec, type TaskStatus } from '../../../proto/gen/objects.ts'
import { DATABASES, type Database } from '../api-types/known-databases.ts'
import { findTaskCause, type TaskError, type DatabaseHolder } from '../causes/tasks.ts'
import { repositoryOf } from '../syntax/image-reference.ts'

export { DATABASES, type Database }

/** With `true` on a service, a container or a volume, several database servers may use the same files. */
export const SHARED_LABEL = 'essaim.volume.shared'

/** The image, command and environment of a container. */
export interface ContainerCommand {
  readonly image: string
  /** Replace the image's entrypoint and its command. Empty if the image's own apply. */
  readonly command: readonly string[]
  readonly args: readonly string[]
  /** `NAME=value`. */
  readonly env: readonly string[]
  readonly hostname?: string
  /** The working directory. */
  readonly dir?: string
  /** The image's entrypoint, followed by its command. */
  readonly imageCommand?: readonly string[]
  /** Returns the text of a program, or undefined if it is no script or cannot be read. */
  readScript?(program: string): string | undefined
}

export interface DatabaseServer {
  readonly database: Database
  /** The paths in the container at which it may keep its data. A configuration file can name yet another one. */
  readonly directories: readonly string[]
}

/** Words that only pass control to the rest of a command. */
const WRAPPER =
  /^(\w+=\S*|(\S*\/)?(exec|env|nohup|if|then|else|do|\{|tini|dumb-init|(gosu|su-exec|sudo -u|runuser -u) \S+|su( -)? \S+ -c|(ba|da|a)?sh( -\w+)*)) /
const ENTRYPOINT = /^\S{0,200}entrypoint\S{0,50} (?=[^-])/
/** The entrypoints of the official images start their server if they get only options, or a configuration file. */
const ONLY_OPTIONS = /^(\S{0,200}entrypoint\S{0,50}( |$))?($|-|\S+\.conf( |$))/
/** With these options, a server only prints something. */
const INQUIRY = / (-V|--version|--help)(\W|$)/
/** It starts the server through a variable, so only its path tells which. Users pass it their options. */
const BITNAMI_SCRIPT = /\/opt\/bitnami\/scripts\/([\w-]{1,50})\/run\.sh/
/** Scripts may call each other. Deeper ones are not read. */
const MAX_SCRIPT_DEPTH = 2
/** Users and images choose these texts, so only their beginnings are read. */
const MAX_TEXT_LENGTH = 32_768
const MAX_COMMAND_LENGTH = 2_000
const MAX_PASSED_LENGTH = 200

/** Returns undefined for other programs, also for a database's client or backup tool in the server's image. */
export function findDatabaseServer(launch: ContainerCommand): DatabaseServer | undefined {
  const given = [...launch.command, ...launch.args].join(' ')
  // A user's own script may be called entrypoint too. Unless it hands over to another one, its text decides.
  const [program = ''] = launch.command
  const script = /entrypoint/.test(program) && program !== launch.imageCommand?.[0] && launch.readScript?.(program)
  const isOwnScript = typeof script === 'string' && !/^[^#\n]{0,200}(entrypoint|\$\{?@)/im.test(script)
  const isDefault = ONLY_OPTIONS.test(given) && !isOwnScript
  const whole = isDefault ? `${launch.imageCommand?.join(' ') ?? ''}\n${given}` : given
  const commands = listCommands(whole, launch)
  const product = BITNAMI_SCRIPT.exec(whole)?.[1] ?? (isDefault ? repositoryOf(launch.image) : '')
  const database =
    DATABASES.find(({ server }) => commands.some((command) => server.test(command))) ??
    DATABASES.find(({ image }) => image.test(product))
  return database && toServer(database, launch, [given, ...commands.filter((each) => database.server.test(each))])
}

/** Finds the directories of a server. @param commands may have the option that names one */
export function toServer(
  database: Database,
  launch: ContainerCommand,
  commands: readonly string[] = [],
): DatabaseServer {
  const variable = (name: string): string | undefined =>
    launch.env.findLast((entry) => entry.startsWith(`${name}=`))?.slice(name.length + 1) ??
    (name === 'HOSTNAME' ? launch.hostname : undefined)
  const expand = (text: string): string =>
    text.replaceAll(/\$\{?(\w+)\}?/g, (whole, name: string) => variable(name)?.slice(0, MAX_PASSED_LENGTH) ?? whole)
  const named = [
    ...commands.map((command) => database.directoryOption.exec(` ${command}`)?.[1]),
    ...database.directoryVariables.map(variable),
  ].find((directory) => directory?.startsWith('/'))
  if (named !== undefined) return { database, directories: [expand(named.slice(0, MAX_COMMAND_LENGTH))] }
  const isElsewhere =
    database.usesWorkingDirectory &&
    !database.image.test(repositoryOf(launch.image)) &&
    launch.dir !== database.directories[0]
  return { database, directories: database.directories.slice(isElsewhere ? 1 : 0) }
}

/** Recognises a server by the spec alone: by the name of the image, and by the command. */
export function findServiceDatabase(spec: TaskSpec | undefined): DatabaseServer | undefined {
  if (spec?.runtime?.$case !== 'container') return undefined
  return findDatabaseServer({ ...spec.runtime.value, hostname: spec.runtime.value.hostname || '{{.Task.ID}}' })
}

const CLUSTER_SOFTWARE = /\b(patroni|spilo|repmgr|galera|xtradb-cluster|wsrep[_-]cluster[_-]address)\b/
const CLUSTER_VARIABLE = /^(PATRONI_|REPMGR_|\w*GALERA_|\w+_(REPLICATION|REPLICA_SET)_MODE=(slave|replica|secondary))/

/** Returns true for a server that starts only with the other members of its own cluster. */
export function needsPeers(kind: string, spec: TaskSpec | undefined): boolean {
  return kind === 'etcd' || (spec?.runtime?.$case === 'container' && runsClusterSoftware(spec.runtime.value))
}

/** Such software gives a member the data of its peers, and may replace its directory for that. */
export function runsClusterSoftware({ image, command, args, env }: ContainerCommand): boolean {
  return (
    CLUSTER_SOFTWARE.test([image, ...command, ...args].join(' ')) ||
    env.some((entry) => CLUSTER_VARIABLE.test(entry.slice(0, MAX_PASSED_LENGTH)))
  )
}

/** Splits at everything that may begin a command, except where scripts only mention names. */
function splitCommands(text: string): readonly string[] {
  const comment = /(^[ \t]*#| # ).*/gm
  const quotedValue = /(?<=^|[\s;])\w{1,100}=("[^"\n]{0,2000}"|'[^'\n]{0,2000}')/g
  const caseLabel = /(^[ \t]*|\bin |;; )[^\s()|]+( ?\| ?[^\s()|]+){0,20} ?\)/gm
  const alternative = /(?<=\w)\|(?=\w)/g
  return text
    .replaceAll(comment, '')
    .replaceAll(quotedValue, (assignment) => assignment.replaceAll(/\s/g, '_'))
    .replaceAll(/\\\n|["']/g, '')
    .replaceAll(caseLabel, ';')
    .replaceAll(alternative, '_')
    .split(/[\n;&|(`]| -- /)
}

/**
 * Splits shell text into simple commands, without wrappers, quotes and the program's directory. A script that can be
 * read is replaced by its commands. This is no shell: it only has to tell `exec postgres` from `pg_dump -U postgres`.
 */
export function listCommands(text: string, launch: Pick<ContainerCommand, 'readScript'>, depth = 0): readonly string[] {
  return splitCommands(text.slice(0, MAX_TEXT_LENGTH)).flatMap((part) => {
    let command = part.trim().replaceAll(/\s+/g, ' ').slice(0, MAX_COMMAND_LENGTH)
    for (let before = ''; before !== command;) {
      before = command
      command = command.replace(WRAPPER, '').replace(ENTRYPOINT, '')
    }
    const [program = '', ...args] = command.split(' ')
    if (program === '' || program.startsWith('#') || INQUIRY.test(command)) return []
    const plain = command.replace(/^\S*\//, '')
    const isServer = DATABASES.some(({ server }) => server.test(plain))
    const script = isServer || depth >= MAX_SCRIPT_DEPTH ? undefined : launch.readScript?.(program)
    if (script === undefined) return [plain]
    const passed = args.join(' ').slice(0, MAX_PASSED_LENGTH)
    return listCommands(
      script.replaceAll(/\$@|\$\{@\}/g, () => passed),
      launch,
      depth + 1,
    )
  })
}

/** The files on which a container may run a database server. */
export interface DatabaseUse {
  /** Absent if the command does not show what it starts. */
  readonly kind?: string
  /** The image has such a server, and the command is a supervisor, which may never start it. */
  readonly isGuess?: boolean
  /** Equal for containers that do the same. */
  readonly command: string
  /** The data directories, each with its path on the host and its name for messages. Records store this key. */
  readonly folders: readonly { readonly path: string; readonly name: string }[]
  /** If the server's directory is not known: all paths on the host below which it may be. */
  readonly mounts: readonly string[]
  /** If no named volume or host directory is known to have the data: the server's directories in the container. */
  readonly unkept?: readonly string[]
  /** A label allows other servers on these files. */
  readonly shared: boolean
}

/**
 * Returns the kind of database that the container keeps. An application may start Redis as a cache, and keep nothing.
 */
export function findKeptDatabase({ kind, isGuess, folders: directories }: DatabaseUse): string | undefined {
  const mayKeepNothing = isGuess === true || DATABASES.find((each) => each.kind === kind)?.mayHaveNoFiles
  return directories.length === 0 && mayKeepNothing ? undefined : kind
}

/** Returns the name of the place in which a starting container would meet a running one as its second server. */
export function findContested(own: DatabaseUse, running: DatabaseUse): string | undefined {
  if (own.shared || running.shared) return undefined
  // An opaque command may belong to a sidecar. Only its twin is known to do the same with the files.
  const isOpaque = own.kind === undefined || running.kind === undefined
  if (isOpaque && own.command !== running.command) return undefined
  const roots = isOpaque || running.kind === own.kind ? running.mounts : []
  const isUsed = (path: string): boolean =>
    running.folders.some((directory) => directory.path === path) ||
    roots.some((root) => `${path}/`.startsWith(`${root}/`))
  return own.folders.find(({ path }) => isUsed(path))?.name
}

const IN_USE = 'database in use by'

/** Returns true if a task's node or the scheduler holds it back, because another database server uses its files. */
export function isHeldBack(status: TaskStatus | undefined): boolean {
  return status !== undefined && status.state < TaskState.RUNNING && findTaskCause(status)?.code === 'database-in-use'
}

interface Party {
  /** A slot such as `db.1`, or a container. */
  readonly name: string
  readonly service?: string
  /** The hostname of its node, if that is down. */
  readonly lostNode?: string | undefined
}

/**
 * Returns why a server does not start, and what to do. `docker service ps` shows the first 30 characters.
 *
 * @param place such as "volume db-data"
 */
export function explainDatabaseInUse(own: Party, other: Party, place: string): TaskError {
  const holder = classifyHolder(own, other)
  const error =
    `${IN_USE} ${other.name}: a second server would corrupt the files in ${place}; ${formatFix(holder, own, other)} ` +
    `(the label ${SHARED_LABEL}=true allows sharing)`
  return { error, cause: { code: 'database-in-use', holder, service: other.service ?? '' } }
}

/** As `explainDatabaseInUse`, for a further replica on whichever node. */
export function explainSecondReplica(service: string, volume: string): TaskError {
  const error =
    `${IN_USE} ${service}.1: a second server would respond from an empty database, or corrupt the one in volume ${volume}; ` +
    `run one replica with "essaim service scale ${service}=1" (the label ${SHARED_LABEL}=true allows more)`
  return { error, cause: { code: 'database-in-use', holder: 'replica', service } }
}

function classifyHolder(own: Party, other: Party): DatabaseHolder {
  if (other.lostNode !== undefined) return 'lost-node'
  if (other.service === undefined) return 'container'
  if (own.name === other.name) return 'old-task'
  return own.service === other.service ? 'replica' : 'other-service'
}

function formatFix(holder: DatabaseHolder, own: Party, { name, service = '', lostNode = '' }: Party): string {
  switch (holder) {
    case 'lost-node':
      return `its node ${lostNode} is down, but may still write: start that node, or switch it off and run "essaim node rm --force ${lostNode}"`
    case 'container':
      return `stop that container with "essaim stop ${name}"`
    case 'old-task':
      return 'this task starts when the old one has stopped'
    case 'replica':
      return `run one replica with "essaim service scale ${service}=1"`
    case 'other-service':
      return own.service === undefined
        ? `stop that service with "essaim service scale ${service}=0"`
        : `if you have renamed the service, remove the old one with "essaim service rm ${service}"`
  }
}
