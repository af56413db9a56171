/** Finds out which database server a container runs: by its command and scripts, by its image, or by its processes. */
import { relative, resolve } from 'node:path'
import type { ContainerConfig } from '../../shared/api-types/containers.ts'
import { hasClass, unlessErrno } from '../../shared/base/errors.ts'
import { readKernelFile } from '../../shared/base/read-state.ts'
import { isWithin, mayHang } from '../../runtime/file-jobs/index.ts'
import type { ImageService, ResolvedImage } from '../../runtime/image/contract.ts'
import type { PlannedMount } from '../../runtime/spec/index.ts'
import { readTextInRoot, statInRoot, withRoot } from '../../runtime/tree/index.ts'
import {
  DATABASES,
  findDatabaseServer,
  listCommands,
  toServer,
  type ContainerCommand,
  type Database,
  type DatabaseServer,
} from '../../shared/service-spec/databases.ts'
import { repositoryOf } from '../../shared/syntax/image-reference.ts'
import type { Container } from '../container.ts'
import { cgroupOf, type EngineContext } from '../context.ts'

const MAX_SCRIPT_BYTES = 32 * 1024
/** An image chooses its scripts and processes, so the work for them is limited. */
const MAX_LOOKUPS = 400
const MAX_SCRIPTS = 16
const MAX_SEARCHED_DIRECTORIES = 32
const MAX_PROCESSES = 256
/** The kernel shortens the names of processes to this length. */
const PROCESS_NAME_LENGTH = 15
/** Programs that do not show what they start. Scripts that can be read never get here. */
const SUPERVISOR = /^(supervisord|s6-(svscan|overlay\S*)|runsvdir|my_init)( |$)/
const SCRIPT = /^\S+\.sh( |$)/
const INTERPRETER = /^((python[\d.]*|node|perl|ruby)|\S+\.(py|js|pl|rb))( |$)/

/** A container that may run a database server. */
export interface PossibleServer {
  /** Absent if its command hides what it starts. */
  readonly server?: DatabaseServer | undefined
  readonly isGuess?: boolean
  readonly command: string
}

export const formatCommand = ({ facts }: Container): string => [facts.path, ...facts.args].join(' ')

/** Detects a possible database server from the container's command. @param mounts may contain its scripts */
export async function findPossibleServer(
  { options }: EngineContext,
  container: Container,
  mounts: readonly PlannedMount[],
): Promise<PossibleServer | undefined> {
  const { merged: rootfs } = await options.snapshots.prepareRootfs(container.id, container.facts.imageId)
  const launch = describeCommand(options.images, container)
  const command = formatCommand(container)
  const server = findDatabaseServer({ ...launch, readScript: createScriptReader(launch, rootfs, mounts) })
  if (server !== undefined) return { server, command }
  const commands = listCommands(command, { readScript: createScriptReader(launch, rootfs, mounts) })
  const runs = (pattern: RegExp): boolean => commands.some((each) => pattern.test(each))
  // In a script, `init` is rather one of its functions.
  const isSupervised = runs(SUPERVISOR) || (container.facts.path.endsWith('/init') && runs(/^init( |$)/))
  if (!isSupervised && !runs(SCRIPT) && !runs(INTERPRETER)) return undefined
  const installed = findInstalled(launch, rootfs)
  if (installed === undefined)
    // The server may be outside the PATH. Unrelated images start with /init too, so the image must be the same.
    return isSupervised || runs(SCRIPT) ? { command: `${repositoryOf(launch.image)} ${command}` } : undefined
  return isSupervised ? { server: toServer(installed, launch), isGuess: true, command } : { command }
}

type ImageCommand = Pick<ResolvedImage['config'], 'Entrypoint' | 'Cmd'>

export const describeCommand = (images: ImageService, { facts: { config, imageId } }: Container): ContainerCommand =>
  toContainerCommand(config, findImageConfig(images, imageId))

export function toContainerCommand(config: ContainerConfig, image: ImageCommand): ContainerCommand {
  const entrypoint = config.Entrypoint ?? []
  const args = config.Cmd ?? []
  const command = entrypoint.join() === (image.Entrypoint ?? []).join() ? [] : entrypoint
  return {
    image: config.Image,
    command,
    args: command.length === 0 && args.join() === (image.Cmd ?? []).join() ? [] : args,
    env: config.Env,
    hostname: config.Hostname,
    dir: config.WorkingDir,
    imageCommand: [...(image.Entrypoint ?? []), ...(image.Cmd ?? [])],
  }
}

/** A container outlives an image that is removed by force. Its whole command then counts as its own. */
function findImageConfig(images: ImageService, imageId: string): ImageCommand {
  try {
    return images.resolve(imageId).config
  } catch (error) {
    if (hasClass(error, 'not-found')) return {}
    throw error
  }
}

/** Returns where the container would look for a program. */
function listPaths({ env, dir = '' }: ContainerCommand, program: string): readonly string[] {
  const variable = env.findLast((entry) => entry.startsWith('PATH=')) ?? ''
  const searched = program.includes('/') ? [] : variable.slice('PATH='.length).split(':', MAX_SEARCHED_DIRECTORIES)
  return [...searched, ''].map((directory) => resolve('/', dir, directory, program))
}

function findInstalled(launch: ContainerCommand, rootfs: string): Database | undefined {
  return withRoot(rootfs, (rootFd) => {
    const isProgram = (path: string): boolean => attempt(() => statInRoot(rootFd, path)?.isFile()) === true
    return DATABASES.find(({ programs }) => programs.flatMap((name) => listPaths(launch, name)).some(isProgram))
  })
}

/** Finds shell scripts as the container would. Those on a file server are not read, because it may hang. */
function createScriptReader(launch: ContainerCommand, rootfs: string, mounts: readonly PlannedMount[]) {
  const deepestFirst = mounts.toSorted((left, right) => right.destination.length - left.destination.length)
  const read = (path: string): string => {
    const mount = deepestFirst.find(({ destination }) => isWithin(path, destination))
    if (mount === undefined) return readTextInRoot(rootfs, path, MAX_SCRIPT_BYTES)
    const below = relative(mount.destination, path)
    if (mount.kind === 'tmpfs' || mayHang(mount.source)) return ''
    return below === ''
      ? readTextInRoot('/', mount.source, MAX_SCRIPT_BYTES)
      : readTextInRoot(mount.source, below, MAX_SCRIPT_BYTES)
  }
  const left = { lookups: MAX_LOOKUPS, scripts: MAX_SCRIPTS }
  return (program: string): string | undefined => {
    for (const path of listPaths(launch, program)) {
      if ((left.lookups -= 1) < 0 || left.scripts === 0) break
      const text = attempt(() => read(path)) ?? ''
      if (text === '' || text.includes('\0') || /^#!(?!.*sh\b)/.test(text)) continue
      left.scripts -= 1
      return text
    }
    return undefined
  }
}

/** Returns the database whose server is among the processes of a running container. */
export function findRunningDatabase(context: EngineContext, container: Container): Database | undefined {
  const pids = context.cgroups.processes(cgroupOf(context, container)).slice(0, MAX_PROCESSES)
  // Unlike the command line, the name can be read while the process hangs.
  const names = new Set(pids.map((pid) => readKernelFile(`/proc/${pid}/comm`)?.trimEnd()))
  // A process of Redis may be a cache or a sentinel.
  return DATABASES.find(
    ({ programs, mayHaveNoFiles }) =>
      !mayHaveNoFiles && programs.some((name) => names.has(name.slice(0, PROCESS_NAME_LENGTH))),
  )
}

/** Returns undefined if a path of the container is too long, is invalid, or leads through a file. */
function attempt<T>(read: () => T): T | undefined {
  return unlessErrno(['ENOENT', 'ENOTDIR', 'ENAMETOOLONG', 'EINVAL', 'EACCES', 'EXDEV'], read)
}
