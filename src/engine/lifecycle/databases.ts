/**
 * Keeps a second database server off the files that another one uses. Every start of a container passes here, whoever has
 * created it. The servers' own lock files do not help: they contain a process id, which means nothing in another container.
 */
import { join, relative, resolve } from 'node:path'
import { conflict, EssaimError } from '../../base/errors.ts'
import { isWithin, mayHang, runFileJob } from '../../runtime/file-jobs/index.ts'
import type { ImageService, ResolvedImage } from '../../runtime/image/contract.ts'
import { readTextInRoot } from '../../runtime/tree/index.ts'
import {
  DATABASES,
  findContested,
  findDatabaseServer,
  type DatabaseUse,
  formatDatabaseInUse,
  listCommands,
  SHARED_LABEL,
  type ContainerCommand,
} from '../../service-spec/databases.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import type { MountRecord } from '../record.ts'

const MAX_SCRIPT_BYTES = 32 * 1024
/** An image chooses its scripts, so the work for them is limited. */
const MAX_LOOKUPS = 400
const MAX_SCRIPTS = 16
/** Programs that do not show what they start. */
const OPAQUE = /^(supervisord|s6-svscan|runsvdir|(my_)?init|\S+\.sh)( |$)/

export class DatabaseGuard {
  readonly #context: EngineContext
  /** Containers that have passed the check, and do not count as running yet. */
  readonly #starting = new Set<Container>()

  constructor(context: EngineContext) {
    this.#context = context
  }

  /**
   * Checks a container whose mounts are ready. Dispose of the result when it runs, or has failed to start.
   *
   * @throws conflict `database-in-use`
   */
  async admit(container: Container): Promise<Disposable> {
    if (await this.#examine(container))
      for (const other of this.#context.directory.all())
        if (other.running && other.progress.database === undefined) await this.#examine(other)
    // Nothing is awaited from here on, so that two starts cannot both pass.
    this.refuseSecondServer(container)
    this.#starting.add(container)
    return { [Symbol.dispose]: () => void this.#starting.delete(container) }
  }

  /** Judges a container by what its last start has found out. That is cheap. @throws conflict `database-in-use` */
  refuseSecondServer(container: Container): void {
    const own = container.progress.database
    if (!own || container.facts.task?.sharesDatabase === true) return
    for (const other of this.#context.directory.all()) {
      const theirs = other.running || this.#starting.has(other) ? other.progress.database : undefined
      const place = theirs && other !== container ? findContested(own, theirs) : undefined
      if (place) throw conflict('database-in-use', formatDatabaseInUse(toParty(container), toParty(other), place))
    }
  }

  /** Records how the container uses databases. Returns true if it may run a server. */
  async #examine(container: Container): Promise<boolean> {
    if (writableMounts(container).length === 0 || container.facts.temporary === true) return false
    container.progress.database = await findUse(this.#context, container)
    return container.progress.database !== null
  }
}

function toParty({ facts: { name, task, config } }: Container): Parameters<typeof formatDatabaseInUse>[0] {
  const label = (key: string): string => config.Labels[`com.docker.swarm.${key}`] ?? ''
  return task ? { name: label('task.name').replace(/\.\w+$/, ''), service: label('service.name') } : { name }
}

const writableMounts = ({ mounts }: Container): readonly MountRecord[] =>
  mounts.filter(({ kind, rw }) => rw && (kind === 'volume' || kind === 'bind'))

async function findUse(context: EngineContext, container: Container): Promise<DatabaseUse | null> {
  const launch = await toCommand(context, container)
  const server = findDatabaseServer(launch)
  const command = [container.facts.path, ...container.facts.args].join(' ')
  if (server === undefined && !listCommands(command, launch).some((each) => OPAQUE.test(each))) return null
  const declared = (server?.folders ?? []).flatMap((folder) => findMount(container, resolve(folder)) ?? [])
  // Without a mount for the usual folder, a configuration file or a script decides. Then only the files can tell.
  const candidates = declared.some(({ mount }) => mount.anonymous !== true) ? [] : writableMounts(container)
  const files = (server ? [server.database] : DATABASES).flatMap((database) => database.files)
  const found = await Promise.all(candidates.map((mount) => findByFiles(context, container, mount, files)))
  const places = [...declared, ...found.flat()]
  const toFolder = async ({ mount, below }: Place): Promise<DatabaseUse['folders'][number]> => ({
    path: join(await identify(context, mount), below),
    name: mount.name === undefined ? `folder ${mount.source}` : `volume ${mount.name}`,
  })
  const labels = places.map(({ mount }) => mount.name && context.options.volumes.inspect(mount.name).Labels)
  return {
    ...(server && { kind: server.database.kind }),
    command,
    folders: await Promise.all(places.map(toFolder)),
    mounts: await Promise.all(candidates.map((mount) => identify(context, mount))),
    shared: [container.facts.config.Labels, ...labels].some((each) => !!each && each[SHARED_LABEL] === 'true'),
  }
}

async function toCommand({ options }: EngineContext, container: Container): Promise<ContainerCommand> {
  const { config, imageId } = container.facts
  const image = findImageConfig(options.images, imageId)
  const { merged } = await options.snapshots.prepareRootfs(container.id, imageId)
  const [entrypoint, args, env] = [config.Entrypoint ?? [], config.Cmd ?? [], config.Env]
  const command = entrypoint.join() === (image.Entrypoint ?? []).join() ? [] : entrypoint
  return {
    image: config.Image,
    command,
    args: command.length === 0 && args.join() === (image.Cmd ?? []).join() ? [] : args,
    env,
    dir: config.WorkingDir,
    imageCommand: [...(image.Entrypoint ?? []), ...(image.Cmd ?? [])],
    readScript: createScriptReader(container, merged),
  }
}

/** A container outlives an image that is removed by force. Its whole command then counts as its own. */
function findImageConfig(images: ImageService, imageId: string): Pick<ResolvedImage['config'], 'Entrypoint' | 'Cmd'> {
  try {
    return images.resolve(imageId).config
  } catch (error) {
    if (error instanceof EssaimError && error.class === 'not-found') return {}
    throw error
  }
}

/** Finds shell scripts in the root file system and among the configs, as the container would. */
function createScriptReader({ facts: { config }, memoryFiles }: Container, rootfs: string) {
  const variable = config.Env.findLast((entry) => entry.startsWith('PATH=')) ?? ''
  const searched = variable.slice('PATH='.length).split(':')
  const left = { lookups: MAX_LOOKUPS, scripts: MAX_SCRIPTS }
  return (program: string): string | undefined => {
    for (const folder of program.includes('/') ? [''] : [...searched, '']) {
      if ((left.lookups -= 1) < 0 || left.scripts === 0) break
      const path = resolve('/', config.WorkingDir, folder, program)
      const given = memoryFiles.find(({ target }) => target === path)?.data.subarray(0, MAX_SCRIPT_BYTES)
      const text = given ? Buffer.from(given).toString() : readTextInRoot(rootfs, path, MAX_SCRIPT_BYTES)
      if (text === '' || text.includes('\0') || /^#!(?!.*sh\b)/.test(text)) continue
      left.scripts -= 1
      return text
    }
    return undefined
  }
}

/** A folder of a mount. */
interface Place {
  readonly mount: MountRecord
  readonly below: string
}

/** Returns undefined unless the container can write to this path in a volume or a host folder. */
function findMount(container: Container, path: string): Place | undefined {
  const [mount] = container.mounts
    .filter(({ destination }) => isWithin(path, destination))
    .sort((left, right) => right.destination.length - left.destination.length)
  return mount && writableMounts(container).includes(mount)
    ? { mount, below: relative(mount.destination, path) }
    : undefined
}

async function findByFiles(
  { options: { clock } }: EngineContext,
  container: Container,
  mount: MountRecord,
  files: readonly string[],
): Promise<readonly Place[]> {
  const root = container.sources.get(mount.destination) ?? mount.source
  const request = { root, subpath: mount.subpath ?? '.', files }
  const folders = await runFileJob('findFoldersWith', request, { mayHang: mayHang(root), clock })
  return folders.map((below) => ({ mount, below }))
}

/** Returns a path that is the same for all mounts of one folder, also through a link or another volume's `device`. */
async function identify({ options: { volumes, clock } }: EngineContext, mount: MountRecord): Promise<string> {
  const volume = mount.name === undefined ? undefined : volumes.inspect(mount.name)
  const { device = '', o = '', type } = volume?.Driver === 'local' ? (volume.Options ?? {}) : {}
  const subpath = mount.subpath ?? '.'
  const isShare = device !== '' && type !== 'tmpfs' && !/^\/(?!\/)/.test(device)
  if (isShare) return join(`${/\baddr=([^,]*)/.exec(o)?.[1] ?? ''}${device}`, subpath)
  const source = device.startsWith('/') ? device : (volume?.Mountpoint ?? mount.source)
  const request = { source, writable: [], readOnly: [] }
  return join((await runFileJob('findBindSource', request, { mayHang: mayHang(source), clock })).real, subpath)
}
