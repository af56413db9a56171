/**
 * Stores unpacked layers by chain id, each once.
 *
 *     <data-root>/overlay2/layers/<chain id>/diff        content of the layer, in overlayfs' form
 *     <data-root>/overlay2/layers/<chain id>/layer.json  the layer's record, written before the directory gets this path
 *     <data-root>/overlay2/layers/<chain id>/replaced-*  corrupt content that containers may use until the next boot
 *     <data-root>/overlay2/l/<short name>                link to diff; short, so that a mount call can name many
 *     <data-root>/overlay2/packed/<chain id>             marks a layer that is only kept as its blob
 *     <data-root>/overlay2/unfinished/                   unfinished work and deletions; emptied at start
 *
 * The files of a layer are not synced one by one. A sync of the whole filesystem runs later in the background and marks
 * the layer as synced. Until then, its record has the id of the current boot. After a power failure, unsynced layers
 * are unpacked again from their blobs, which are always synced.
 */
import {
  mkdirSync,
  readdirSync,
  readlinkSync,
  statfsSync,
  renameSync,
  symlinkSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs'
import { chmod, mkdir, mkdtemp, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { checkedJson, parseCheckedJson } from '../../shared/base/checked-file.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { untilDiskResponds } from '../../shared/base/disk-gate.ts'
import { dataLoss, messageOf, systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import { newLocalId, shortId } from '../../shared/base/ids.ts'
import { KeyedQueue } from '../../shared/base/lifecycle.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { currentBootId } from '../../shared/base/process-identity.ts'
import { RecordQuarantine, quarantined } from '../../shared/base/quarantine.ts'
import { pathExists, readRecord } from '../../shared/base/read-state.ts'
import { RetryList } from '../../shared/base/retry-list.ts'
import type { Readable } from 'node:stream'
import { deleteTree } from '../tree/index.ts'
import { computeChain, digestHex } from './chain.ts'
import { inheritDirectories } from './implied-directories.ts'
import { syncFilesystem } from './linux/syscalls.ts'
import { mountPointsBelow, unmountOverlay } from './overlay-mount.ts'
import { unpackLayer, type UnpackRequest, type UnpackResult } from './unpack.ts'

export interface Layer {
  readonly chainId: string
  readonly diffId: string
  /** Chain id of the layer below; '' for the lowest layer. */
  readonly parent: string
  /** Size of its files in bytes. */
  readonly size: number
  /** Name of its link in `l/`. */
  readonly link: string
}

interface LayerRecord extends Layer {
  readonly bootId: string
  readonly synced: boolean
}

export interface UnpackOptions {
  readonly parent: string
  /** Digest of the uncompressed archive. */
  readonly diffId: string
  /** Opens the archive. Called only when the layer does not exist yet. */
  readonly open: () => Readable
  /** Limits how many archives are unpacked at the same time. */
  readonly limit?: <T>(work: () => Promise<T>) => Promise<T>
  /** Resolves when the layers below have their files. Called only if this layer needs them. */
  readonly awaitLower?: () => Promise<unknown>
  readonly signal?: AbortSignal | undefined
}

/** The files of a layer that is not visible yet. Pass it to `add`, or its directory to `moveAway`. */
export interface PreparedLayer extends UnpackResult {
  readonly directory: string
}

/** Syncing the whole filesystem is slow. It starts when no new layer has been added for this long. */
const SYNC_AFTER_MS = 10_000

/** Length of the names in `l/`. A name is longer when it would otherwise collide. */
const LINK_LENGTH = 8

/** Start of the name of a layer's former content. The id of the boot follows. */
const REPLACED = 'replaced-'

const BTRFS_MAGIC = 0x9123683e

export class LayerStore {
  /** By chain id. A corrupt record is not quarantined, because its layer can be unpacked again. */
  readonly quarantine: RecordQuarantine
  readonly deletionRetries: RetryList
  readonly #root: string
  readonly #logger: Logger
  readonly #bootId: string
  readonly #clock: Clock
  readonly #layers = new Map<string, Layer>()
  readonly #unsynced = new Map<string, LayerRecord>()
  /** The size of each packed layer. */
  readonly #packed = new Map<string, number>()
  readonly #links = new Set<string>()
  readonly #unpacking = new KeyedQueue()
  readonly #registering = new KeyedQueue()
  readonly #background = new Set<Promise<void>>()
  #syncing: Promise<void> | undefined
  #syncTimer: Timer | undefined

  constructor(options: {
    readonly dataRoot: string
    readonly logger: Logger
    readonly faults: Faults
    readonly clock: Clock
    readonly bootId?: string
  }) {
    this.quarantine = new RecordQuarantine(options)
    this.deletionRetries = new RetryList(options, 'deletion of layers')
    this.#clock = options.clock
    this.#root = join(options.dataRoot, 'overlay2')
    this.#logger = options.logger
    this.#bootId = options.bootId ?? currentBootId()
  }

  get root(): string {
    return this.#root
  }

  start(): void {
    for (const directory of ['layers', 'l', 'packed', 'unfinished'])
      mkdirSync(join(this.#root, directory), { recursive: true, mode: 0o710 })
    for (const path of mountPointsBelow(join(this.#root, 'unfinished'))) unmountOverlay(path)
    for (const name of readdirSync(join(this.#root, 'unfinished')))
      this.#deleteInBackground(join(this.#root, 'unfinished', name))
    for (const name of readdirSync(join(this.#root, 'layers'))) {
      const path = join(this.#root, 'layers', name, 'layer.json')
      const subject = { name: `layer ${shortId(name)}`, path, fix: 'delete that file and restart essaimd' }
      this.quarantine.load(`sha256:${name}`, subject, () => this.#adopt(name))
    }
    for (const name of readdirSync(join(this.#root, 'l')))
      if (!this.#links.has(name)) unlinkSync(join(this.#root, 'l', name))

    for (const name of readdirSync(join(this.#root, 'packed')))
      this.#packed.set(`sha256:${name}`, Number(readlinkSync(join(this.#root, 'packed', name))))
    for (const chainId of this.#layers.keys()) this.forgetPacked(chainId)
    this.#syncSoon()
  }

  /** Waits for running deletions and syncs. */
  async stop(): Promise<void> {
    this.#syncTimer?.clear()
    await Promise.all([this.deletions(), this.#syncing])
  }

  /** Waits for the deletions that are running now. */
  async deletions(): Promise<void> {
    await Promise.all(this.#background)
  }

  /** Waits until the space of deleted layers counts as free. btrfs frees it only with its next commit. */
  async settle(): Promise<void> {
    await this.deletions()
    if (statfsSync(this.#root).type === BTRFS_MAGIC) await syncFilesystem(this.#root)
  }

  /** Returns the size of a layer's files in bytes, even if it is packed. */
  sizeOf(chainId: string): number {
    return this.#layers.get(chainId)?.size ?? this.#packed.get(chainId) ?? 0
  }

  isPacked(chainId: string): boolean {
    return this.#packed.has(chainId)
  }

  listPacked(): readonly string[] {
    return [...this.#packed.keys()]
  }

  /**
   * Deletes the files of a layer until `unpack` is called again. The caller keeps its blob, and obeys the rules of
   * `remove`.
   *
   * @throws as `need`
   */
  pack(chainId: string): void {
    const { size } = this.need(chainId)
    // A short link needs no block, so this works on a full disk.
    unlessErrno(['EEXIST'], () => symlinkSync(String(size), join(this.#root, 'packed', digestHex(chainId))))
    this.#packed.set(chainId, size)
    this.remove(chainId)
  }

  forgetPacked(chainId: string): void {
    if (this.#packed.delete(chainId)) unlinkSync(join(this.#root, 'packed', digestHex(chainId)))
  }

  get(chainId: string): Layer | undefined {
    return this.#layers.get(chainId)
  }

  /** Returns whether the layer's files are known not to be on this node. */
  isMissing(chainId: string): boolean {
    return !this.#layers.has(chainId) && !this.quarantine.has(chainId)
  }

  /** Returns the chain ids of all layers, also of packed and quarantined ones. */
  listAll(): readonly string[] {
    return [...this.#layers.keys(), ...this.#packed.keys(), ...this.quarantine.keys()]
  }

  /** @throws data-loss `layer-missing`; failed-precondition `record-quarantined` */
  need(chainId: string): Layer {
    if (this.quarantine.has(chainId)) throw quarantined(`layer ${chainId}`)
    const layer = this.#layers.get(chainId)
    if (layer === undefined)
      throw dataLoss('layer-missing', `layer ${chainId} is not on this node`, {
        facts: { chainId },
        hint: 'if the disk is full, free some space; otherwise pull or load the image again',
      })
    return layer
  }

  all(): IterableIterator<Layer> {
    return this.#layers.values()
  }

  diffDirectory(chainId: string): string {
    return join(this.#root, 'layers', digestHex(chainId), 'diff')
  }

  /** Returns the layer and unpacks it if necessary. Calls for the same layer run one after the other. */
  async unpack({ parent, diffId, open, limit = (work) => work(), awaitLower, signal }: UnpackOptions): Promise<Layer> {
    const chainId = computeChain(parent, diffId)
    const prepare = () => this.prepare(open, { diffId, signal })
    return await this.#unpacking.run(
      chainId,
      async () => this.#layers.get(chainId) ?? (await this.add(await limit(prepare), parent, diffId, awaitLower)),
    )
  }

  /** Unpacks an archive whose digest or parent may not be known yet. */
  async prepare(open: () => Readable, options: Omit<UnpackRequest, 'archive' | 'directory'>): Promise<PreparedLayer> {
    const directory = await this.scratchDirectory()
    try {
      const diff = join(directory, 'diff')
      await mkdir(diff)
      // This is the mode of the root directory when the image has no entry for it. `chmod` ignores the umask.
      await chmod(diff, 0o755)
      return { ...(await unpackLayer({ ...options, archive: open(), directory: diff })), directory }
    } catch (error) {
      await deleteTree(directory)
      throw error
    }
  }

  /** Makes a prepared layer visible. The caller has verified its digest and protects it from deletion. */
  async add(
    prepared: PreparedLayer,
    parent: string,
    diffId: string,
    awaitLower?: UnpackOptions['awaitLower'],
  ): Promise<Layer> {
    const { directory, size } = prepared
    const chainId = computeChain(parent, diffId)
    try {
      await this.inherit(prepared, parent, awaitLower)
      // Another call may be adding the same layer.
      return await this.#registering.run(chainId, () => this.#register(directory, { chainId, diffId, parent, size }))
    } catch (error) {
      await deleteTree(directory)
      throw error
    }
  }

  /** Completes a prepared layer with what it takes from the layers below. @throws as `need`; the system's error */
  async inherit(
    { directory, impliedDirectories }: PreparedLayer,
    parent: string,
    awaitLower?: UnpackOptions['awaitLower'],
  ): Promise<void> {
    if (parent === '' || impliedDirectories.length === 0) return
    await awaitLower?.()
    const lowerDirectories: string[] = []
    for (let lower = parent; lower !== ''; lower = this.need(lower).parent)
      lowerDirectories.push(this.diffDirectory(lower))
    await inheritDirectories(join(directory, 'diff'), impliedDirectories, lowerDirectories)
  }

  /**
   * Replaces the files of a layer with prepared ones. Existing mounts keep showing the old files, so these stay on the
   * disk until the layer is deleted or the machine restarts. The caller protects the layer from deletion.
   */
  async replace(chainId: string, { directory }: PreparedLayer): Promise<void> {
    // The layer's record may say that it is synced.
    await syncFilesystem(this.#root)
    const diff = this.diffDirectory(chainId)
    renameSync(diff, join(diff, '..', `${REPLACED}${this.#bootId}-${newLocalId().slice(0, 16)}`))
    renameSync(join(directory, 'diff'), diff)
    await syncFilesystem(this.#root)
  }

  /**
   * Deletes an unused layer. The caller must check that it is unused, and must not await anything between that check
   * and this call.
   */
  remove(chainId: string): void {
    const layer = this.#layers.get(chainId)
    if (layer === undefined) return
    this.moveAway(join(this.#root, 'layers', digestHex(chainId)))
    this.#layers.delete(chainId)
    this.#unsynced.delete(chainId)
    this.#links.delete(layer.link)
    unlinkSync(join(this.#root, 'l', layer.link))
  }

  /**
   * Moves a directory to `unfinished/` immediately and deletes it in the background. Does nothing when it does not
   * exist.
   */
  moveAway(directory: string): void {
    const away = join(this.#root, 'unfinished', `away-${newLocalId().slice(0, 16)}`)
    try {
      renameSync(directory, away)
    } catch (error) {
      if (systemErrorCode(error) === 'ENOENT') return
      throw error
    }
    this.#deleteInBackground(away)
  }

  /** Creates a directory for unfinished work. When the work is complete, the directory is renamed to its final path. */
  async scratchDirectory(): Promise<string> {
    return await mkdtemp(join(this.#root, 'unfinished', 'new-'))
  }

  /** Moves the directory to its final path, or deletes it when the layer exists already. */
  async #register(scratch: string, unpacked: Omit<Layer, 'link'>): Promise<Layer> {
    if (this.quarantine.has(unpacked.chainId)) throw quarantined(`layer ${unpacked.chainId}`)
    const present = this.#layers.get(unpacked.chainId)
    if (present !== undefined) {
      this.moveAway(scratch)
      return present
    }
    const layer: Layer = { ...unpacked, link: this.#freeLink(unpacked.chainId) }
    const record: LayerRecord = { ...layer, bootId: this.#bootId, synced: false }
    this.#links.add(layer.link)
    await chmod(scratch, 0o710)
    await writeFile(join(scratch, 'layer.json'), checkedJson(record))
    this.#makeLink(layer)
    renameSync(scratch, join(this.#root, 'layers', digestHex(layer.chainId)))
    this.#layers.set(layer.chainId, layer)
    this.forgetPacked(layer.chainId)
    this.#unsynced.set(layer.chainId, record)
    this.#syncSoon()
    return layer
  }

  #adopt(name: string): void {
    const directory = join(this.#root, 'layers', name)
    const record = readLayer(join(directory, 'layer.json'))
    if (
      record === undefined ||
      digestHex(record.chainId) !== name ||
      // `replace` was interrupted.
      !pathExists(join(directory, 'diff')) ||
      !(record.synced || record.bootId === this.#bootId)
    ) {
      // Only the start of the daemon stops the containers that use a lost layer.
      if (this.quarantine.has(`sha256:${name}`)) throw dataLoss('layer-missing', 'the layer must be unpacked again')
      this.#logger.warn(
        { layer: name },
        'layer was not synced before the machine stopped; it will be unpacked again when needed',
      )
      this.moveAway(directory)
      return
    }
    for (const entry of readdirSync(directory))
      if (entry.startsWith(REPLACED) && !entry.includes(this.#bootId)) this.moveAway(join(directory, entry))
    this.#makeLink(record)
    this.#layers.set(record.chainId, record)
    this.#links.add(record.link)
    if (!record.synced) this.#unsynced.set(record.chainId, record)
  }

  #freeLink(chainId: string): string {
    const hex = digestHex(chainId)
    for (let length = LINK_LENGTH; length < hex.length; length += 1) {
      if (!this.#links.has(hex.slice(0, length))) return hex.slice(0, length)
    }
    return hex
  }

  #makeLink(layer: Layer): void {
    try {
      symlinkSync(`../layers/${digestHex(layer.chainId)}/diff`, join(this.#root, 'l', layer.link))
    } catch (error) {
      if (systemErrorCode(error) !== 'EEXIST') throw error
    }
  }

  #syncSoon(): void {
    if (this.#unsynced.size === 0) return
    this.#syncTimer?.clear()
    this.#syncTimer = this.#clock.after(SYNC_AFTER_MS, () => {
      // A running sync may have started before the newest layer was written. Wait for the next one.
      if (this.#syncing !== undefined) this.#syncSoon()
      else this.#syncing = this.#syncNow().finally(() => (this.#syncing = undefined))
    })
  }

  async #syncNow(): Promise<void> {
    const batch = [...this.#unsynced.values()]
    try {
      await syncFilesystem(this.#root)
      await untilDiskResponds(this.#root)
      for (const record of batch) {
        if (this.#unsynced.delete(record.chainId)) this.#markSynced(record)
      }
    } catch (error) {
      // The layers stay marked with this boot's id. They are unpacked again after the next boot.
      this.#logger.warn({ error: messageOf(error) }, 'layers could not be synced to the disk')
    }
  }

  /**
   * Records that a layer is synced. This record itself is not synced: if it is lost, the layer is only unpacked again.
   */
  #markSynced(record: LayerRecord): void {
    const path = join(this.#root, 'layers', digestHex(record.chainId), 'layer.json')
    writeFileSync(`${path}.tmp`, checkedJson({ ...record, synced: true }))
    renameSync(`${path}.tmp`, path)
  }

  #deleteInBackground(path: string): void {
    const deletion = this.deletionRetries.run(path, {
      describe: (reason) => `cannot delete ${path}: ${reason}`,
      work: () => deleteTree(path),
    })
    this.#background.add(deletion)
    void deletion.finally(() => this.#background.delete(deletion))
  }
}

function readLayer(path: string): LayerRecord | undefined {
  return readRecord(path, (text) => {
    const record = parseCheckedJson(text) as Partial<LayerRecord>
    const whole =
      typeof record.chainId === 'string' &&
      typeof record.diffId === 'string' &&
      typeof record.link === 'string' &&
      typeof record.size === 'number'
    return whole ? (record as LayerRecord) : undefined
  }).value
}
