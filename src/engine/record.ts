/**
 * Stores the record of each container as JSON in its directory. A crash at any moment leaves a complete record.
 *
 * The record of a running container has a copy in its bundle, which is in memory. So a bad disk cannot make the daemon
 * lose track of a process that writes to volumes.
 */
import {
  appendFileSync,
  fsyncSync,
  closeSync,
  mkdirSync,
  openSync,
  readdirSync,
  renameSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { open, rm, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import pLimit from 'p-limit'
import { bestEffortSync } from '../shared/base/best-effort.ts'
import { checkedJson, parseCheckedJson } from '../shared/base/checked-file.ts'
import { untilDiskResponds } from '../shared/base/disk-gate.ts'
import { dataLoss, ignoreErrno, messageOf, unlessMalformed } from '../shared/base/errors.ts'
import { isObject } from '../shared/base/json-shape.ts'
import type { Logger } from '../shared/base/logger.ts'
import { pathExists, readBytesIfPresent, readRecord, readTextIfPresent } from '../shared/base/read-state.ts'
import type { ContainerConfig, EndpointSettings, Health, HostConfig } from '../shared/api-types/containers.ts'
import type { OciDescriptor } from '../shared/api-types/images.ts'
import type { KillFacts } from '../shared/causes/task-codes.ts'
import type { EngineOptions, Attachment } from './components.ts'
import type { ProcessIdentity } from '../runtime/container/index.ts'
import type { IdRanges } from '../runtime/userns/index.ts'
import { spreadSubdirectories } from '../runtime/layers/index.ts'
import type { DatabaseUse } from '../shared/service-spec/databases.ts'
import type { BlockedDestinations } from '../overlay/contract.ts'

export interface MountRecord {
  readonly kind: 'bind' | 'volume' | 'tmpfs' | 'image'
  /** Name of the volume. */
  readonly name?: string
  readonly driver?: string
  /** Path on the host. For a volume, known after it is mounted. For an image, its reference. */
  readonly source: string
  readonly imageId?: string
  readonly destination: string
  /** The mode in `-v src:dst:mode`. */
  readonly mode: string
  readonly rw: boolean
  readonly propagation: string
  readonly nonRecursive?: boolean
  readonly readOnlyNonRecursive?: boolean
  readonly noCopy?: boolean
  /** Path within the volume or image. */
  readonly subpath?: string
  /** Set if the volume stands for a directory of a project. Its images are references, and get ids like `source`. */
  readonly seed?: Readonly<Partial<Record<'image' | 'imageId' | 'copyImage' | 'copyImageId', string | undefined>>>
  /** Options of a tmpfs. */
  readonly options?: readonly string[]
  /** A volume that was created for this container alone. `docker rm --volumes` and `--rm` remove it. */
  readonly anonymous?: boolean
}

/** The settings that a container was created with. Few of these fields change later. */
export interface ContainerFacts {
  readonly id: string
  name: string
  readonly createdNs: string
  readonly imageId: string
  /** Absent in records of older versions. */
  readonly imageManifest?: OciDescriptor | undefined
  readonly platform: string
  /** Architecture of the image, as Go names it. */
  readonly architecture: string
  readonly path: string
  readonly args: readonly string[]
  config: ContainerConfig
  hostConfig: HostConfig
  readonly blocked?: BlockedDestinations
  /** The requested settings, by network name. `connectNetwork` adds to them. */
  endpoints: Readonly<Record<string, EndpointSettings>>
  mounts: readonly MountRecord[]
  /** The next start of the daemon removes a temporary container, even if it is running. Builds use these. */
  temporary?: boolean
  /** The stack whose user namespace it has. */
  readonly userNamespace?: string | undefined
  readonly task?: {
    readonly taskId: string
    readonly serviceId: string
    /** Absent in records of older versions. */
    readonly stack?: string | undefined
    readonly addresses: Readonly<Record<string, string>>
    /** See `TaskExtras`. */
    readonly idAlias?: string | undefined
    /** See `TaskExtras`. */
    readonly sharesDatabase?: boolean | undefined
    readonly keepsFiles?: boolean | undefined
    /** Only version 0.4.0 has written this: the container whose writable layer it has taken over. */
    readonly previousContainerId?: string | undefined
  }
}

/** The state of a container, which changes with each run. */
export interface ContainerProgress {
  status: 'created' | 'running' | 'exited' | 'restarting' | 'removing' | 'dead'
  paused: boolean
  process?: ProcessIdentity
  /** The conmon process, which reports the end of the container. */
  monitor?: ProcessIdentity
  exitCode: number
  error: string
  oomKilled: boolean
  /** Set if the node has killed this run for lack of memory. The stored name is older than the term "kill". */
  eviction?: KillFacts
  /** Nanoseconds since the epoch, as a decimal number. '' for never. */
  startedNs: string
  finishedNs: string
  restartCount: number
  stoppedByUser: boolean
  /** Host ids that the current run uses. Absent if its root is root on the host. */
  remapped?: IdRanges
  /**
   * Host directories that the container could write to, but that are not the `source` of one of its mounts: the real
   * path of a source with symbolic links, or the `device` of a volume. See `files/host-sources.ts`.
   */
  writableFolders?: readonly string[]
  /** Addresses on the cluster's networks that the current run holds. */
  attachments?: readonly Attachment[]
  health?: Health
  /** Null for other programs. Absent without writable mounts, and if an earlier version has started the container. */
  database?: DatabaseUse | null
}

export interface ContainerRecord {
  readonly format: 1
  readonly facts: ContainerFacts
  readonly progress: ContainerProgress
}

/** The file has one record per line. The last complete line is valid. */
const FILE = 'container.jsonl'
/**
 * A file that would exceed this size is replaced by one with only the newest record. This happens after about 70
 * changes.
 */
const FILE_LIMIT_BYTES = 256 * 1024

/**
 * Each fsync blocks one of libuv's threads, which other work needs too. Waiting costs little: the next journal
 * commit of the file system covers all records that were written meanwhile.
 */
const MAX_CONCURRENT_SYNCS = 2

export class RecordStore {
  readonly #dataRoot: string
  readonly #root: string
  readonly #bundles: string
  readonly #syncs = pLimit(MAX_CONCURRENT_SYNCS)
  readonly #logger: Logger
  /** Size of each container's file in bytes. */
  readonly #sizes = new Map<string, number>()
  /** Records that could not be written yet. */
  readonly #unwritten = new Map<string, ContainerRecord>()
  /** The ids of those whose write has failed. The others wait for the disk. */
  readonly #failed = new Set<string>()
  #isRetrying = false

  constructor({ dataRoot, execRoot, logger }: Pick<EngineOptions, 'dataRoot' | 'execRoot' | 'logger'>) {
    this.#dataRoot = dataRoot
    this.#bundles = join(execRoot, 'containers')
    this.#root = join(dataRoot, 'containers')
    this.#logger = logger
  }

  start(): void {
    mkdirSync(this.#root, { recursive: true, mode: 0o710 })
    spreadSubdirectories(this.#root)
  }

  directory(id: string): string {
    return join(this.#root, id)
  }

  path(id: string): string {
    return join(this.directory(id), FILE)
  }

  /** Writes the first record of a container. With `durable`, resolves when it would survive a power failure. */
  async create(record: ContainerRecord, options: { readonly durable: boolean }): Promise<void> {
    const { id } = record.facts
    const line = formatLine(record)
    const handle = await open(this.path(id), 'a', 0o600)
    try {
      await handle.writeFile(line)
      this.#sizes.set(id, line.length)
      if (options.durable) await this.#syncs(() => handle.sync())
    } finally {
      await handle.close()
    }
  }

  /**
   * Writes the record. A process killed at any moment leaves a complete record.
   *
   * The record is appended, so the previous one stays valid until the new line is complete. Replacing the file instead
   * would create and remove an inode each time, which takes a fifth of the CPU time of a start on ext4.
   * @throws the system's error, usually ENOSPC; the file is then unchanged
   */
  save(record: ContainerRecord): void {
    const { id } = record.facts
    const line = formatLine(record)
    if (record.progress.status === 'running') this.#saveCopy(id, line)
    const size = (this.#sizes.get(id) ?? 0) + line.length
    if (size > FILE_LIMIT_BYTES) {
      this.#replace(this.path(id), line)
      this.#sizes.set(id, line.length)
    } else {
      this.#append(id, line)
      this.#sizes.set(id, size)
    }
    this.#unwritten.delete(id)
    this.#failed.delete(id)
  }

  /**
   * Saves a change that has already happened, such as the end of a container. If it cannot be written now, `retry`
   * writes it later.
   * @returns whether it was written. Never rejects, but hangs with the disk
   */
  async note(record: ContainerRecord): Promise<boolean> {
    const { id } = record.facts
    this.#unwritten.set(id, record)
    await untilDiskResponds(this.#dataRoot)
    // The container may have been saved or removed meanwhile.
    const newest = this.#unwritten.get(id)
    return newest === undefined || this.#trySave(newest)
  }

  #trySave(record: ContainerRecord): boolean {
    const { id } = record.facts
    try {
      this.save(record)
      return true
    } catch (error) {
      if (!this.#failed.has(id))
        this.#logger.warn({ container: id, reason: messageOf(error) }, "cannot write the container's state; retrying")
      this.#unwritten.set(id, record)
      this.#failed.add(id)
      return false
    }
  }

  /** Writes the records that `note` could not write. */
  async retry(): Promise<void> {
    if (this.#isRetrying) return
    this.#isRetrying = true
    await Promise.all([...this.#unwritten.values()].map((record) => this.note(record)))
    this.#isRetrying = false
  }

  #saveCopy(id: string, line: Buffer): void {
    bestEffortSync('copy the record of a container', () =>
      writeFileSync(join(this.#bundles, id, FILE), line, { mode: 0o600 }),
    )
  }

  #append(id: string, line: Buffer): void {
    const path = this.path(id)
    try {
      appendFileSync(path, line, { mode: 0o600 })
    } catch (error) {
      // Remove the incomplete line. Otherwise it would corrupt the next one.
      const size = this.#sizes.get(id)
      if (size !== undefined) truncateSync(path, size)
      throw error
    }
  }

  /**
   * Writes a new file with one record. The new file is synced before it replaces the old one. Otherwise a power failure
   * could lose records that were already synced in the old file.
   */
  #replace(path: string, line: Buffer): void {
    const fd = openSync(`${path}.next`, 'w', 0o600)
    try {
      writeFileSync(fd, line)
      fsyncSync(fd)
    } finally {
      closeSync(fd)
    }
    renameSync(`${path}.next`, path)
  }

  /**
   * Resolves when the last `save` would survive a power failure.
   *
   * On the file systems that overlayfs can write to (ext4, xfs, btrfs), syncing a file also syncs its parent
   * directories.
   */
  sync(id: string): Promise<void> {
    return this.#syncs(() => this.#sync(id))
  }

  async #sync(id: string): Promise<void> {
    const handle = await openMaybe(this.path(id))
    try {
      await handle?.sync()
    } finally {
      await handle?.close()
    }
  }

  /** Returns the ids of all containers that have a directory. */
  list(): readonly string[] {
    return readdirSync(this.#root)
  }

  /**
   * Returns undefined if the record was never completely written, as after an interrupted creation.
   *
   * @throws data-loss `record-corrupt`; the system's error
   */
  load(id: string): ContainerRecord | undefined {
    let record: ContainerRecord | undefined
    try {
      record = this.#newest(id)
    } catch (error) {
      const copy = this.#restoreFromCopy(id)
      if (copy === undefined) throw error
      return copy
    }
    if (record === undefined) return pathExists(this.path(id)) ? this.#restoreFromCopy(id) : undefined
    // An earlier version writes no copy.
    if (record.progress.status === 'running' && pathExists(join(this.#bundles, id)))
      this.#saveCopy(id, formatLine(record))
    return record
  }

  #restoreFromCopy(id: string): ContainerRecord | undefined {
    const copy = readRecord(join(this.#bundles, id, FILE), (_, bytes) => parsed(bytes, id)).value
    if (copy === undefined) return undefined
    this.#logger.warn({ container: id }, 'restoring the record of a running container from its copy')
    // This makes `save` replace the file.
    this.#sizes.set(id, FILE_LIMIT_BYTES)
    this.#trySave(copy)
    return copy
  }

  /** Returns the last name in a corrupt record, if one is legible. @throws the system's error */
  findName(id: string): string | undefined {
    const names = (readTextIfPresent(this.path(id)) ?? '').matchAll(/"name":"([a-zA-Z\d][\w.-]+)","createdNs"/g)
    return [...names].at(-1)?.[1]
  }

  #newest(id: string): ContainerRecord | undefined {
    const bytes = readBytesIfPresent(this.path(id))
    if (bytes === undefined) return undefined
    for (let end = bytes.lastIndexOf(NEWLINE); end >= 0;) {
      const before = end === 0 ? -1 : bytes.lastIndexOf(NEWLINE, end - 1)
      const record = parsed(bytes.subarray(before + 1, end), id)
      if (record !== undefined) {
        // Remove an incomplete last line, so that the next record starts on a new line.
        if (end + 1 < bytes.length) truncateSync(this.path(id), end + 1)
        this.#sizes.set(id, end + 1)
        return record
      }
      // An older line may not know that the container runs.
      const copy = this.#restoreFromCopy(id)
      if (copy !== undefined) return copy
      end = before
    }
    if (isIncomplete(bytes)) return undefined
    throw dataLoss('record-corrupt', 'corrupt: no line is valid')
  }

  async remove(id: string): Promise<void> {
    this.#sizes.delete(id)
    this.#unwritten.delete(id)
    this.#failed.delete(id)
    await rm(this.directory(id), { recursive: true, force: true })
  }
}

const NEWLINE = 0x0a

const formatLine = (record: ContainerRecord): Buffer => Buffer.from(`${checkedJson(record)}\n`)

function parsed(line: Buffer, id: string): ContainerRecord | undefined {
  return unlessMalformed(() => {
    const record = parseCheckedJson(line.toString()) as ContainerRecord
    return record.facts.id === id && isObject(record.progress) ? record : undefined
  })
}

/** A power cut leaves a file that was not synced empty, cut off within a line, or with blocks of zeros. */
function isIncomplete(bytes: Buffer): boolean {
  const isCutOff = bytes.toString().startsWith('{') && !bytes.includes(NEWLINE)
  return bytes.length === 0 || isCutOff || bytes.includes(Buffer.alloc(8))
}

/** Returns undefined if the container no longer exists. */
async function openMaybe(path: string): Promise<FileHandle | undefined> {
  return await open(path, 'r').catch(ignoreErrno('ENOENT'))
}
