/**
 * Stores local volumes. contract.ts describes what the service guarantees.
 *
 *     <data-root>/volumes/<name>/_data        content that containers see
 *     <data-root>/volumes/<name>/volume.json  written last and synced; a folder without it is not a volume
 */
import { lookup } from 'node:dns/promises'
import { chmodSync, mkdirSync, readFileSync, readdirSync } from 'node:fs'
import { mkdir, rename } from 'node:fs/promises'
import { join } from 'node:path'
import type { Volume, VolumeCreateRequest, VolumeUsage, VolumesPruneReport } from '../../engine-api/volumes.ts'
import type { Clock } from '../../base/clock.ts'
import {
  conflict,
  failedPrecondition,
  invalidArgument,
  messageOf,
  notFound,
  systemErrorCode,
} from '../../base/errors.ts'
import { newLocalId } from '../../base/ids.ts'
import { KeyedQueue } from '../../base/lifecycle.ts'
import type { Logger } from '../../base/logger.ts'
import { booleanFilter, labelsMatch } from '../image/filters.ts'
import { treeSize } from '../snapshot/changes.ts'
import { writeDurably } from '../../base/durable-file.ts'
import {
  MNT_DETACH,
  MS_BIND,
  MS_PROPAGATION,
  MS_REC,
  MS_REMOUNT,
  MS_SLAVE,
  mount,
  unmount,
} from '../snapshot/linux/syscalls.ts'
import { isMountPoint, mountPointsBelow } from '../snapshot/overlay-mount.ts'
import { deleteTree } from '../tree/index.ts'
import type { CopyUpRequest, VolumeEvent, VolumeFilters, VolumeService } from './contract.ts'
import { copyUp } from './copy-up.ts'
import { planVolumeMount, withServerAddress } from './mount-options.ts'

/** Docker's label for volumes that the user did not name. */
export const ANONYMOUS_LABEL = 'com.docker.volume.anonymous'

const NAME = /^[a-zA-Z0-9][a-zA-Z0-9_.-]*$/
/** Maximum length of a volume name, which is also a folder name. */
const LONGEST_NAME = 255
const LIST_FILTERS = ['dangling', 'driver', 'label', 'name']
const PRUNE_FILTERS = ['label', 'label!', 'all']

interface VolumeRecord {
  readonly name: string
  readonly createdAt: string
  readonly labels: Readonly<Record<string, string>>
  /** Driver options; null when there are none. */
  readonly options: Readonly<Record<string, string>> | null
}

interface VolumeState extends VolumeRecord {
  readonly referrers: Set<string>
  /** Containers that have mounted the volume. */
  readonly users: Set<string>
}

export interface VolumeOptions {
  readonly dataRoot: string
  readonly clock: Clock
  readonly logger: Logger
}

export class Volumes implements VolumeService {
  readonly #root: string
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #volumes = new Map<string, VolumeState>()
  readonly #changes = new KeyedQueue()
  readonly #listeners = new Set<(event: VolumeEvent) => void>()
  readonly #background = new Set<Promise<void>>()

  constructor(options: VolumeOptions) {
    this.#root = join(options.dataRoot, 'volumes')
    this.#clock = options.clock
    this.#logger = options.logger
  }

  start(): Promise<void> {
    return Promise.resolve().then(() => {
      mkdirSync(this.#root, { recursive: true, mode: 0o701 })
      for (const name of readdirSync(this.#root)) this.#adopt(name)
    })
  }

  async stop(): Promise<void> {
    await Promise.all(this.#background)
  }

  #adopt(name: string): void {
    if (this.#volumes.has(name)) return
    const folder = join(this.#root, name)
    const record = name.startsWith('.') ? undefined : readRecord(join(folder, 'volume.json'))
    if (record?.name === name) this.#volumes.set(name, { ...record, referrers: new Set(), users: new Set() })
    // A name with a leading dot is a removed volume. A folder with data but without a record belongs to the user, who
    // may have restored it by hand. It becomes a volume when a volume with this name is created.
    else if (name.startsWith('.')) this.#deleteInBackground(folder)
    else if (NAME.test(name)) this.#logger.warn({ volume: name }, 'ignoring a volume folder without a record')
  }

  async create(request: VolumeCreateRequest, referrer?: string): Promise<Volume> {
    const driver = request.Driver ?? ''
    if (driver !== '' && driver !== 'local') {
      throw notFound('no-such-volume-driver', `error looking up volume plugin ${driver}: plugin "${driver}" not found`)
    }
    const isAnonymous = request.Name === undefined || request.Name === ''
    const name = isAnonymous ? newLocalId() : (request.Name ?? '')
    checkName(name)
    const options = request.DriverOpts ?? {}
    planVolumeMount(options)
    const labels = { ...(isAnonymous ? { [ANONYMOUS_LABEL]: '' } : {}), ...(request.Labels ?? {}) }
    return await this.#changes.run(name, async () => {
      const present = this.#volumes.get(name)
      if (present !== undefined) {
        const volume = this.#same(present, options)
        if (referrer !== undefined) present.referrers.add(referrer)
        return volume
      }
      const record: VolumeRecord = {
        name,
        createdAt: this.#now(),
        labels,
        options: Object.keys(options).length === 0 ? null : options,
      }
      await this.#make(record)
      if (referrer !== undefined) this.refer(name, referrer)
      this.#emit('create', name, { driver: 'local' })
      return this.inspect(name)
    })
  }

  /**
   * Returns an existing volume, as Docker does. Fails when other options were requested, because they would have no
   * effect.
   */
  #same(present: VolumeState, options: Readonly<Record<string, string>>): Volume {
    const before = present.options ?? {}
    const differs =
      Object.keys(options).length > 0 &&
      Object.keys({ ...before, ...options }).some((key) => before[key] !== options[key])
    if (differs)
      throw conflict('volume-options-differ', `a volume named ${present.name} already exists with different options`, {
        hint: 'remove the volume first, or take another name',
      })
    return this.inspect(present.name)
  }

  async #make(record: VolumeRecord): Promise<void> {
    const folder = join(this.#root, record.name)
    await mkdir(folder, { recursive: true, mode: 0o701 })
    mkdirSync(join(folder, '_data'), { recursive: true, mode: 0o755 })
    chmodSync(join(folder, '_data'), 0o755)
    await writeDurably(join(folder, 'volume.json'), JSON.stringify(record))
    this.#volumes.set(record.name, { ...record, referrers: new Set(), users: new Set() })
  }

  /** Returns the time in Docker's format for volumes, without fractions of a second. */
  #now(): string {
    return `${new Date(this.#clock.wallMs()).toISOString().slice(0, 19)}Z`
  }

  inspect(name: string): Volume {
    const volume = this.#need(name)
    return {
      CreatedAt: volume.createdAt,
      Driver: 'local',
      Labels: Object.keys(volume.labels).length === 0 ? null : volume.labels,
      Mountpoint: this.#path(name),
      Name: name,
      Options: volume.options,
      Scope: 'local',
    }
  }

  exists(name: string): boolean {
    return this.#volumes.has(name)
  }

  list(filters: VolumeFilters): readonly Volume[] {
    for (const key of filters.keys())
      if (!LIST_FILTERS.includes(key)) throw invalidArgument('bad-filter', `invalid filter '${key}'`)
    const dangling = booleanFilter(filters, 'dangling')
    const drivers = filters.get('driver') ?? []
    const names = filters.get('name') ?? []
    return [...this.#volumes.values()]
      .filter((volume) => dangling === undefined || dangling === (volume.referrers.size === 0))
      .filter((volume) => names.length === 0 || names.some((name) => volume.name.includes(name)))
      .filter((volume) => (drivers.length === 0 || drivers.includes('local')) && labelsMatch(filters, volume.labels))
      .map((volume) => this.inspect(volume.name))
      .sort((a, b) => (a.Name < b.Name ? -1 : 1))
  }

  ownData(): readonly string[] {
    return [...this.#volumes.values()]
      .filter(({ options, labels }) => options === null && !Object.hasOwn(labels, ANONYMOUS_LABEL))
      .map(({ name }) => name)
      .sort()
  }

  async remove(name: string, options: { readonly force: boolean }): Promise<void> {
    await this.#changes.run(name, async () => {
      const volume = this.#volumes.get(name)
      if (volume === undefined && options.force) return
      const { referrers } = this.#need(name)
      if (referrers.size > 0)
        throw conflict('volume-in-use', `remove ${name}: volume is in use - [${[...referrers].join(', ')}]`)
      await this.#delete(name)
      this.#emit('destroy', name, { driver: 'local' })
    })
  }

  /** Renames the folder first, so that a crash leaves either the whole volume or none of it. */
  async #delete(name: string): Promise<void> {
    const folder = join(this.#root, name)
    for (const path of mountPointsBelow(folder)) unmount(path, MNT_DETACH)
    const away = join(this.#root, `.removed-${newLocalId().slice(0, 16)}`)
    await rename(folder, away)
    this.#volumes.delete(name)
    this.#deleteInBackground(away)
  }

  #deleteInBackground(path: string): void {
    const deletion = deleteTree(path).catch((error: unknown) => {
      this.#logger.warn(
        { path, error: messageOf(error) },
        'a removed volume could not be deleted; the next start tries again',
      )
    })
    this.#background.add(deletion)
    void deletion.finally(() => this.#background.delete(deletion))
  }

  async prune(filters: VolumeFilters, options: { readonly anonymousOnly: boolean }): Promise<VolumesPruneReport> {
    for (const key of filters.keys())
      if (!PRUNE_FILTERS.includes(key)) throw invalidArgument('bad-filter', `invalid filter '${key}'`)
    const all = booleanFilter(filters, 'all') ?? !options.anonymousOnly
    const deleted: string[] = []
    let reclaimed = 0
    for (const volume of [...this.#volumes.values()]) {
      if (volume.referrers.size > 0 || !labelsMatch(filters, volume.labels)) continue
      if (!all && !Object.hasOwn(volume.labels, ANONYMOUS_LABEL)) continue
      const size = await this.#size(volume)
      try {
        await this.remove(volume.name, { force: false })
      } catch (error) {
        // A container has started to use the volume in the meantime.
        this.#logger.debug({ volume: volume.name, error: messageOf(error) }, 'cannot prune a volume')
        continue
      }
      deleted.push(volume.name)
      reclaimed += size
    }
    this.#emit('prune', '', { reclaimed: String(reclaimed) })
    return { VolumesDeleted: deleted, SpaceReclaimed: reclaimed }
  }

  async usage(): Promise<readonly (Volume & { readonly UsageData: VolumeUsage })[]> {
    const listed: (Volume & { readonly UsageData: VolumeUsage })[] = []
    for (const volume of [...this.#volumes.values()]) {
      listed.push({
        ...this.inspect(volume.name),
        UsageData: { Size: await this.#size(volume), RefCount: volume.referrers.size },
      })
    }
    return listed
  }

  /** Returns the size of a volume's own data in bytes; 0 for a volume on another device. */
  async #size(volume: VolumeState): Promise<number> {
    if (volume.options !== null) return 0
    try {
      return await treeSize(this.#path(volume.name))
    } catch (error) {
      if (systemErrorCode(error) === 'ENOENT') return 0
      throw error
    }
  }

  refer(name: string, containerId: string): void {
    this.#need(name).referrers.add(containerId)
  }

  unrefer(name: string, containerId: string): void {
    this.#volumes.get(name)?.referrers.delete(containerId)
  }

  referrers(name: string): readonly string[] {
    return [...this.#need(name).referrers]
  }

  async mount(name: string, containerId: string): Promise<string> {
    const volume = this.#need(name)
    const path = this.#path(name)
    await this.#changes.run(name, async () => {
      if (volume.options !== null && !isMountPoint(path)) await this.#mountDevice(volume.options, path)
      volume.users.add(containerId)
    })
    this.#emit('mount', name, {
      driver: 'local',
      container: containerId,
      destination: '',
      'read/write': 'true',
      propagation: '',
    })
    return path
  }

  async #mountDevice(options: Readonly<Record<string, string>>, path: string): Promise<void> {
    const plan = planVolumeMount(options)
    if (plan === undefined) return
    let isMounted = false
    try {
      const data =
        plan.serverName === undefined
          ? plan.data
          : withServerAddress(plan.data, (await lookup(plan.serverName)).address)
      mount(plan.device, path, plan.type, plan.isBind ? plan.flags | MS_REC : plan.flags, plan.isBind ? '' : data)
      isMounted = true
      // Without this, unmounting the volume would also unmount the host's mounts inside it, because systemd makes
      // mounts shared.
      if (plan.isBind) mount('', path, '', MS_REC | (plan.flags & MS_PROPAGATION || MS_SLAVE), '')
      // The flags of a bind mount need a second call.
      if (plan.isBind && (plan.flags & ~(MS_BIND | MS_REC | MS_PROPAGATION)) !== 0)
        mount('', path, '', plan.flags | MS_REMOUNT, '')
    } catch (error) {
      // Undo the mount. Otherwise the next container would use it, although it lacks some of the requested flags.
      if (isMounted) unmount(path, MNT_DETACH)
      throw failedPrecondition(
        'volume-mount-failed',
        `error while mounting volume '${path}': failed to mount local volume: mount ${plan.device}:${path}, flags: 0x${plan.flags.toString(16)}${plan.data === '' ? '' : `, data: ${plan.data}`}: ${reason(error)}`,
        { cause: error },
      )
    }
  }

  async unmount(name: string, containerId: string): Promise<void> {
    const volume = this.#volumes.get(name)
    if (volume === undefined) return
    await this.#changes.run(name, () => {
      if (!volume.users.delete(containerId)) return Promise.resolve()
      if (volume.users.size === 0 && volume.options !== null && isMountPoint(this.#path(name)))
        unmount(this.#path(name), MNT_DETACH)
      this.#emit('unmount', name, { driver: 'local', container: containerId })
      return Promise.resolve()
    })
  }

  async copyUp(request: CopyUpRequest): Promise<void> {
    await this.#changes.run(request.volume, async () => {
      this.#need(request.volume)
      const path = this.#path(request.volume)
      await copyUp({ rootfs: request.rootfs, destination: request.destination, target: request.place?.(path) ?? path })
    })
  }

  onEvent(listener: (event: VolumeEvent) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  #emit(action: VolumeEvent['action'], id: string, attributes: Readonly<Record<string, string>>): void {
    for (const listener of this.#listeners) listener({ action, id, attributes })
  }

  #path(name: string): string {
    return join(this.#root, name, '_data')
  }

  #need(name: string): VolumeState {
    const volume = this.#volumes.get(name)
    if (volume === undefined) throw notFound('no-such-volume', `get ${name}: no such volume`)
    return volume
  }
}

function checkName(name: string): void {
  if (NAME.test(name) && name.length > 1 && name.length <= LONGEST_NAME) return
  if (name.length === 1)
    throw invalidArgument(
      'bad-volume-name',
      'volume name is too short, names should be at least two alphanumeric characters',
    )
  throw invalidArgument(
    'bad-volume-name',
    `create ${name}: "${name}" includes invalid characters for a local volume name, only "[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. If you intended to pass a host directory, use absolute path`,
  )
}

const REASONS: Readonly<Record<string, string>> = {
  ENOENT: 'no such file or directory',
  EACCES: 'permission denied',
  EPERM: 'operation not permitted',
  ENODEV: 'no such device',
  EINVAL: 'invalid argument',
  ECONNREFUSED: 'connection refused',
  ETIMEDOUT: 'connection timed out',
  ENOTBLK: 'block device required',
  ENOTDIR: 'not a directory',
}

function reason(error: unknown): string {
  return REASONS[systemErrorCode(error) ?? ''] ?? messageOf(error)
}

function readRecord(path: string): VolumeRecord | undefined {
  try {
    return JSON.parse(readFileSync(path, 'utf8')) as VolumeRecord
  } catch {
    return undefined
  }
}
