/**
 * Stores the read-only snapshots of volumes that this node has taken as an owner or received as a replica.
 *
 * A snapshot is valid only if it has a marker file in `<pool>/complete`. The marker is written once all data is on
 * disk, and is outside the sandbox of `btrfs receive`. Any entry without a marker was left by a crash or by a malicious
 * sender.
 */
import { spawn } from 'node:child_process'
import { lstatSync, mkdirSync, readdirSync } from 'node:fs'
import { rm, writeFile } from 'node:fs/promises'
import type { Readable } from 'node:stream'
import { syncDirectory } from '../../shared/base/durable-file.ts'
import { internalError, invalidArgument } from '../../shared/base/errors.ts'
import { guardSpawn } from '../../shared/base/program.ts'
import { listIfPresent, pathExists } from '../../shared/base/read-state.ts'
import { runConfined, withSysAdmin, WRITE_FILES } from '../../runtime/confined/index.ts'
import {
  createSubvolume,
  deleteSubvolume,
  hasNestedSubvolume,
  readSubvolume,
  takeAsReceived,
  takeSnapshot,
} from './btrfs.ts'
import type { Pool } from './pool.ts'
import { compareSnapshots, isSnapshotName, type Transfer } from '../../shared/replication/index.ts'

const ERROR_LENGTH = 1_000

const toStandIn = (name: string): string => `${name}.received`

/**
 * The snapshots in the pool. Calls that change the snapshots of the same volume must not overlap, except for `delete`.
 */
export class SnapshotStore {
  readonly #pool: Pool
  readonly #names = new Map<string, readonly string[]>()

  constructor(pool: Pool) {
    this.#pool = pool
  }

  /** Returns the names of a volume's complete snapshots, oldest first. The list is empty while the pool is closed. */
  list(volumeId: string): readonly string[] {
    if (!this.#pool.isOpen) return []
    const known = this.#names.get(volumeId)
    if (known !== undefined) return known
    const marks = this.#pool.path('complete', volumeId)
    const names = listIfPresent(marks)
      .filter((name) => isSnapshotName(name) && pathExists(this.path(volumeId, name)))
      .sort(compareSnapshots)
    this.#names.set(volumeId, names)
    return names
  }

  path(volumeId: string, name: string): string {
    return this.#pool.path('snapshots', volumeId, name)
  }

  /**
   * Creates the volume's snapshot directories, and deletes incomplete snapshots. Call this before freezing containers
   * for `take`, because it can be slow.
   *
   * @throws the errors of `Pool.open`
   */
  async prepare(volumeId: string): Promise<void> {
    await this.#pool.open()
    // The directory must be a subvolume, because `btrfs receive` resolves a parent's path from the subvolume at its
    // root.
    const directory = this.#pool.path('snapshots', volumeId)
    if (!pathExists(directory)) await createSubvolume(directory)
    mkdirSync(this.#pool.path('complete', volumeId), { recursive: true })
    for (const name of readdirSync(directory))
      if (!this.list(volumeId).includes(name)) await deleteSubvolume(this.path(volumeId, name))
  }

  /**
   * Takes a snapshot. Call `mark` afterwards.
   *
   * @throws the errors of `runDiskTool`
   */
  take(volumeId: string, name: string, source: string): Promise<void> {
    return takeSnapshot(source, this.path(volumeId, name), 'read-only')
  }

  /** Marks a snapshot as complete, so that `list` returns it. */
  async mark(volumeId: string, name: string): Promise<void> {
    await writeFile(this.#pool.path('complete', volumeId, name), '')
    await syncDirectory(this.#pool.path('complete', volumeId))
    this.#names.delete(volumeId)
  }

  async delete(volumeId: string, names: readonly string[]): Promise<void> {
    for (const name of names) {
      // Remove the marker first, so that a crash cannot leave a marker without data.
      await rm(this.#pool.path('complete', volumeId, name), { force: true })
      this.#names.delete(volumeId)
      await deleteSubvolume(this.path(volumeId, name))
    }
  }

  async deleteAll(volumeId: string): Promise<void> {
    if (!this.#pool.exists) return
    await this.#pool.open()
    await this.delete(volumeId, this.list(volumeId))
    await deleteSubvolume(this.#pool.path('snapshots', volumeId))
    await rm(this.#pool.path('complete', volumeId), { recursive: true, force: true })
    this.#names.delete(volumeId)
  }

  /**
   * Starts `btrfs send`, and returns its stream, which the caller must start reading immediately. No sandbox is needed:
   * the kernel generates the stream, and no program traverses the volume's files.
   *
   * @throws internal `program-failed` (from `ended`)
   */
  send(
    volumeId: string,
    { snapshot, parent }: Transfer,
    signal: AbortSignal,
  ): { data: Readable; ended: Promise<void> } {
    const from = parent === undefined ? [] : ['-p', this.path(volumeId, parent)]
    const child = guardSpawn(
      spawn('btrfs', ['--quiet', 'send', ...from, this.path(volumeId, snapshot)], {
        stdio: ['ignore', 'pipe', 'pipe'],
        signal,
        killSignal: 'SIGKILL',
      }),
    )
    let errorText = ''
    child.stderr.setEncoding('utf8').on('data', (text: string) => (errorText = (errorText + text).slice(-ERROR_LENGTH)))
    const ended = new Promise<void>((resolve, reject) => {
      child.on('error', reject).on('close', (code) => {
        if (code === 0) resolve()
        else reject(internalError('program-failed', `btrfs send failed: ${errorText.trim()}`))
      })
    })
    return { data: child.stdout, ended }
  }

  /**
   * Receives a snapshot from an untrusted stream, and flushes it to disk. Call `mark` afterwards.
   *
   * @throws internal `program-failed`; invalid-argument `bad-stream`; the signal's reason
   */
  async receive(volumeId: string, name: string, data: Readable, signal: AbortSignal): Promise<void> {
    await this.prepare(volumeId)
    const standIns = await this.#createStandIns(volumeId)
    const before = new Map(this.list(volumeId).map((each) => [each, this.#identify(volumeId, each)]))
    const receiver = runConfined({
      command: ['btrfs', '--quiet', 'receive', '-e', '-m', '/snapshots', '/snapshots'],
      mounts: [{ source: this.#pool.path('snapshots', volumeId), target: '/snapshots', writable: true }],
      // `btrfs receive` needs CAP_SYS_ADMIN to search the file system's tree for the parent snapshot.
      privileges: withSysAdmin(WRITE_FILES),
      signal,
    })
    receiver.stdout.resume()
    data.pipe(receiver.stdin)
    try {
      await receiver.ended
      if (this.#identify(volumeId, name) === undefined)
        throw invalidArgument('bad-stream', `the stream did not contain the snapshot ${name}`)
    } finally {
      data.unpipe(receiver.stdin)
      // A malicious stream can rename earlier snapshots and put links in their place, so delete every entry that has
      // changed.
      const replaced = [...before].filter(([each, uuid]) => this.#identify(volumeId, each) !== uuid)
      await this.delete(volumeId, [...replaced.map(([each]) => each), ...standIns])
    }
    await this.#pool.sync()
  }

  /**
   * Creates a stand-in, marked as received, for each snapshot that this node has taken itself. Returns the stand-ins'
   * names.
   *
   * A former owner receives incremental streams whose parent is its own snapshot. If a stream clones blocks from that
   * parent, btrfs-progs 6.2 looks for the parent only among received snapshots.
   */
  async #createStandIns(volumeId: string): Promise<readonly string[]> {
    const own = this.list(volumeId).filter((name) => !readSubvolume(this.path(volumeId, name)).isReceived)
    for (const name of own) await takeAsReceived(this.path(volumeId, name), this.path(volumeId, toStandIn(name)))
    return own.map(toStandIn)
  }

  /** Returns the UUID of a read-only snapshot without nested subvolumes, or undefined for any other entry. */
  #identify(volumeId: string, name: string): string | undefined {
    const path = this.path(volumeId, name)
    if (lstatSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) return undefined
    // A plain directory is rejected too: `readSubvolume` then describes the enclosing subvolume, which is writable.
    const { isReadOnly, uuid } = readSubvolume(path)
    return isReadOnly && !hasNestedSubvolume(path) ? uuid : undefined
  }
}
