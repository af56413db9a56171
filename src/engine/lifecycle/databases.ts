/**
 * Keeps a second database server off the files that another server uses. Every start of a container passes here,
 * regardless of its creator. The servers' own lock files do not help: they contain a process id, which means nothing in
 * another container.
 */
import { join, relative, resolve } from 'node:path'
import { conflict } from '../../shared/base/errors.ts'
import { isWithin, mayHang, runFileJob } from '../../runtime/file-jobs/index.ts'
import type { PlannedMount } from '../../runtime/spec/index.ts'
import {
  DATABASES,
  findContested,
  type DatabaseUse,
  explainDatabaseInUse,
  SHARED_LABEL,
} from '../../shared/service-spec/databases.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import type { MountRecord } from '../record.ts'
import { findRunningDatabase, findPossibleServer, formatCommand, type PossibleServer } from './database-servers.ts'

export class DatabaseGuard {
  readonly #context: EngineContext
  /** Containers that have passed the check, and do not count as running yet. */
  readonly #starting = new Set<Container>()
  /** Servers that only the processes of a container have shown. Each counts while such a process exists. */
  readonly #observed = new WeakMap<Container, DatabaseUse>()

  constructor(context: EngineContext) {
    this.#context = context
  }

  /**
   * Checks a container whose mounts are ready. Dispose of the result when it runs, or has failed to start.
   *
   * @throws conflict `database-in-use`
   */
  async admit(container: Container, mounts: readonly PlannedMount[]): Promise<Disposable> {
    if (mayKeepData(container)) await this.#examine(container, mounts)
    if (container.progress.database)
      for (const other of this.#context.containerIndex.all())
        if (other.running && mayKeepData(other)) await this.#observe(other)
    // Nothing is awaited from here on, so that two starts cannot both pass.
    this.refuseSecondServer(container)
    this.#starting.add(container)
    return { [Symbol.dispose]: () => void this.#starting.delete(container) }
  }

  /** Checks a container with the findings of its last start, which is cheap. @throws conflict `database-in-use` */
  refuseSecondServer(container: Container): void {
    const own = container.progress.database
    if (!own || container.facts.task?.sharesDatabase === true) return
    for (const other of this.#context.containerIndex.all()) {
      if (other === container || !(other.running || this.#starting.has(other))) continue
      const contest = (theirs: DatabaseUse | null | undefined) => (theirs ? findContested(own, theirs) : undefined)
      const observed = contest(this.#observed.get(other))
      const place = observed && findRunningDatabase(this.#context, other) ? observed : contest(other.progress.database)
      if (!place) continue
      const { error, cause } = explainDatabaseInUse(toParty(container), toParty(other), place)
      throw conflict('database-in-use', error, { facts: cause })
    }
  }

  async #examine(container: Container, mounts: readonly PlannedMount[]): Promise<void> {
    const candidate = await findPossibleServer(this.#context, container, mounts)
    container.progress.database = candidate ? await findUse(this.#context, container, candidate) : null
  }

  /** Looks for a server that the command of a running container does not show. */
  async #observe(container: Container): Promise<void> {
    // An earlier version has started it.
    if (container.progress.database === undefined) await this.#examine(container, [])
    const known = container.progress.database
    const database = known?.kind && !known.isGuess ? undefined : findRunningDatabase(this.#context, container)
    if (database === undefined) return
    const candidate = { server: { database, directories: [] }, command: known?.command ?? formatCommand(container) }
    this.#observed.set(container, await findUse(this.#context, container, candidate))
  }
}

const mayKeepData = (container: Container): boolean =>
  writableMounts(container).length > 0 && container.facts.temporary !== true

function toParty({ facts: { name, task, config } }: Container): Parameters<typeof explainDatabaseInUse>[0] {
  const label = (key: string): string => config.Labels[`com.docker.swarm.${key}`] ?? ''
  return task && task.serviceId !== ''
    ? { name: label('task.name').replace(/\.\w+$/, ''), service: label('service.name') }
    : { name }
}

const writableMounts = ({ mounts }: Container): readonly MountRecord[] =>
  mounts.filter(({ kind, rw }) => rw && (kind === 'volume' || kind === 'bind'))

async function findUse(
  context: EngineContext,
  container: Container,
  { server, ...candidate }: PossibleServer,
): Promise<DatabaseUse> {
  const declared = (server?.directories ?? []).flatMap((directory) => findMount(container, resolve(directory)) ?? [])
  // Without a mount for the usual directory, a configuration file or a script decides. Then only the files can tell.
  const candidates = declared.some(({ mount }) => mount.anonymous !== true) ? [] : writableMounts(container)
  const files = (server ? [server.database] : DATABASES).flatMap((database) => database.files)
  const found = await Promise.all(candidates.map((mount) => findByFiles(context, container, mount, files)))
  const places = [...declared, ...found.flat()]
  const toDirectory = async ({ mount, below }: Place): Promise<DatabaseUse['folders'][number]> => ({
    path: join(await identify(context, mount), below),
    name: mount.name === undefined ? `directory ${mount.source}` : `volume ${mount.name}`,
  })
  const labels = places.map(({ mount }) => mount.name && context.options.volumes.inspect(mount.name).Labels)
  return {
    ...(server && { kind: server.database.kind }),
    ...candidate,
    ...(server &&
      places.every(({ mount }) => mount.anonymous) && { unkept: listUnkept(container, server.directories) }),
    folders: await Promise.all(places.map(toDirectory)),
    mounts: await Promise.all(candidates.map((mount) => identify(context, mount))),
    shared: [container.facts.config.Labels, ...labels].some((each) => !!each && each[SHARED_LABEL] === 'true'),
  }
}

/** A tmpfs or a read-only mount shows that the user wants to keep nothing there. */
const listUnkept = ({ mounts }: Container, directories: readonly string[]): readonly string[] =>
  directories
    .map((directory) => resolve(directory))
    .filter(
      (path) => !mounts.some(({ kind, rw, destination }) => (kind === 'tmpfs' || !rw) && isWithin(path, destination)),
    )

/** A directory of a mount. */
interface Place {
  readonly mount: MountRecord
  readonly below: string
}

/** Returns undefined unless the container can write to this path in a volume or a host directory. */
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
  const directories = await runFileJob('findDirectoriesWith', request, { mayHang: mayHang(root), clock })
  return directories.map((below) => ({ mount, below }))
}

/**
 * Returns a path that is the same for all mounts of one directory, also through a link or another volume's `device`.
 */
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
