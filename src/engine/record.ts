/** Stores the record of each container as JSON in its folder. A crash at any moment leaves a complete record. */
import {
  appendFileSync,
  fsyncSync,
  closeSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { open, rm, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import pLimit from 'p-limit'
import { checkedJson, parseCheckedJson } from '../shared/base/checked-file.ts'
import { ignoreErrno, messageOf, systemErrorCode, unlessMalformed } from '../shared/base/errors.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { ContainerConfig, EndpointSettings, Health, HostConfig } from '../shared/api-types/containers.ts'
import type { OciDescriptor } from '../shared/api-types/images.ts'
import type { TaskEviction } from '../shared/causes/task-codes.ts'
import type { Attachment } from './components.ts'
import type { ProcessIdentity } from '../runtime/container/index.ts'
import type { IdRanges } from '../runtime/userns/index.ts'
import { spreadSubfolders } from '../runtime/layers/index.ts'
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
  /** Options of a tmpfs. */
  readonly options?: readonly string[]
  /** A volume that was created for this container alone. `docker rm --volumes` and `--rm` remove it. */
  readonly anonymous?: boolean
}

/** What a container was created with. Few of these fields change later. */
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
  readonly mounts: readonly MountRecord[]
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
    readonly sharesDatabase?: boolean | undefined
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
  /** Set if the node has killed this run for lack of memory. */
  eviction?: TaskEviction
  /** Nanoseconds since the epoch, as a decimal number. '' for never. */
  startedNs: string
  finishedNs: string
  restartCount: number
  stoppedByUser: boolean
  /** Host ids that the current run uses. Absent if its root is root on the host. */
  remapped?: IdRanges
  /**
   * Host folders that the container could write to, but that are not the `source` of one of its mounts: the real path
   * of a source with symbolic links, or the `device` of a volume. See `files/host-sources.ts`.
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

export interface StoredContainers {
  readonly records: readonly ContainerRecord[]
  /** Ids of the folders without a complete record, which interrupted creations leave. */
  readonly broken: readonly string[]
  /** Ids of the containers whose record could not be read. It may be intact. */
  readonly unreadable: readonly string[]
}

/** The file has one record per line. The last complete line is valid. */
const FILE = 'container.jsonl'
/**
 * A file that would exceed this size is replaced by one with only the newest record. This happens after about 70
 * changes.
 */
const FILE_LIMIT_BYTES = 256 * 1024

/**
 * Each fsync blocks one of libuv's four threads, so two are left for other work. Waiting costs little: the next journal
 * commit of the file system covers all records that were written meanwhile.
 */
const SYNCS_AT_ONCE = 2

export class RecordStore {
  readonly #root: string
  readonly #syncs = pLimit(SYNCS_AT_ONCE)
  readonly #logger: Logger
  /** Size of each container's file in bytes. */
  readonly #sizes = new Map<string, number>()
  /** Records that could not be written yet. */
  readonly #unwritten = new Map<string, ContainerRecord>()

  constructor(dataRoot: string, logger: Logger) {
    this.#root = join(dataRoot, 'containers')
    this.#logger = logger
  }

  start(): void {
    mkdirSync(this.#root, { recursive: true, mode: 0o710 })
    spreadSubfolders(this.#root)
  }

  folder(id: string): string {
    return join(this.#root, id)
  }

  #path(id: string): string {
    return join(this.folder(id), FILE)
  }

  /** Writes the first record of a container. With `durable`, resolves when it would survive a power failure. */
  async create(record: ContainerRecord, options: { readonly durable: boolean }): Promise<void> {
    const { id } = record.facts
    const line = formatLine(record)
    const handle = await open(this.#path(id), 'a', 0o600)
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
    const size = (this.#sizes.get(id) ?? 0) + line.length
    if (size > FILE_LIMIT_BYTES) {
      this.#replace(this.#path(id), line)
      this.#sizes.set(id, line.length)
    } else {
      this.#append(id, line)
      this.#sizes.set(id, size)
    }
    this.#unwritten.delete(id)
  }

  /**
   * Saves a change that has already happened, such as the end of a container. If it cannot be written now, `retry`
   * writes it later.
   * @returns whether it was written
   */
  note(record: ContainerRecord): boolean {
    const { id } = record.facts
    try {
      this.save(record)
      return true
    } catch (error) {
      if (!this.#unwritten.has(id))
        this.#logger.warn({ container: id, reason: messageOf(error) }, "cannot write the container's state; retrying")
      this.#unwritten.set(id, record)
      return false
    }
  }

  /** Writes the records that `note` could not write. */
  retry(): void {
    for (const record of [...this.#unwritten.values()]) this.note(record)
  }

  #append(id: string, line: Buffer): void {
    const path = this.#path(id)
    try {
      appendFileSync(path, line, { mode: 0o600 })
    } catch (error) {
      // Remove the incomplete line. Otherwise it would damage the next one.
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
   * On the file systems that overlayfs can write to (ext4, xfs, btrfs), syncing a file also syncs its parent folders.
   */
  sync(id: string): Promise<void> {
    return this.#syncs(() => this.#sync(id))
  }

  async #sync(id: string): Promise<void> {
    const handle = await openMaybe(this.#path(id))
    try {
      await handle?.sync()
    } finally {
      await handle?.close()
    }
  }

  /** Reads the folders of all containers. */
  load(): StoredContainers {
    const records: ContainerRecord[] = []
    const broken: string[] = []
    const unreadable: string[] = []
    for (const id of readdirSync(this.#root)) {
      try {
        const record = this.#newest(id)
        if (record) records.push(record)
        else broken.push(id)
      } catch (error) {
        this.#logger.error({ container: id, reason: messageOf(error) }, "cannot read a container's record")
        unreadable.push(id)
      }
    }
    return { records, broken, unreadable }
  }

  /** Returns undefined if there is no complete record. @throws the system's error, such as EIO */
  #newest(id: string): ContainerRecord | undefined {
    let bytes: Buffer
    try {
      bytes = readFileSync(this.#path(id))
    } catch (error) {
      if (['ENOENT', 'ENOTDIR'].includes(systemErrorCode(error) ?? '')) return undefined
      throw error
    }
    for (let end = bytes.lastIndexOf(NEWLINE); end >= 0;) {
      const before = end === 0 ? -1 : bytes.lastIndexOf(NEWLINE, end - 1)
      const record = parsed(bytes.subarray(before + 1, end))
      if (record?.facts.id === id) {
        // Remove an incomplete last line, so that the next record starts on a new line.
        if (end + 1 < bytes.length) truncateSync(this.#path(id), end + 1)
        this.#sizes.set(id, end + 1)
        return record
      }
      end = before
    }
    return undefined
  }

  async remove(id: string): Promise<void> {
    this.#sizes.delete(id)
    this.#unwritten.delete(id)
    await rm(this.folder(id), { recursive: true, force: true })
  }
}

const NEWLINE = 0x0a

const formatLine = (record: ContainerRecord): Buffer => Buffer.from(`${checkedJson(record)}\n`)

function parsed(line: Buffer): ContainerRecord | undefined {
  return unlessMalformed(() => parseCheckedJson(line.toString()) as ContainerRecord)
}

/** Returns undefined if the container no longer exists. */
async function openMaybe(path: string): Promise<FileHandle | undefined> {
  return await open(path, 'r').catch(ignoreErrno('ENOENT'))
}
