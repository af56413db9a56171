/**
 * The read-only snapshots of volumes on this node: those that it took as the owner, and those that it received.
 *
 * A snapshot counts only if it has a mark in `<pool>/complete`. The mark is written when all data is on the disk, and
 * `btrfs receive` cannot reach it. Whatever else is among the snapshots is left by a crash or by a hostile sender.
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

/** Calls that change the snapshots of one volume must not overlap, except `delete`. */
export class SnapshotStore {
  readonly #pool: Pool
  readonly #names = new Map<string, readonly string[]>()

  constructor(pool: Pool) {
    this.#pool = pool
  }

  /** Returns the complete snapshots, the oldest first. There are none while the pool is closed. */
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

  /** Call this before `take`. It does the slow part, for which no container has to be frozen. */
  async prepare(volumeId: string): Promise<void> {
    await this.#pool.open()
    // `btrfs receive` finds a parent by its path from the subvolume that it sees as its root.
    const directory = this.#pool.path('snapshots', volumeId)
    if (!pathExists(directory)) await createSubvolume(directory)
    mkdirSync(this.#pool.path('complete', volumeId), { recursive: true })
    for (const name of readdirSync(directory))
      if (!this.list(volumeId).includes(name)) await deleteSubvolume(this.path(volumeId, name))
  }

  /** Takes a snapshot. Call `mark` afterwards. */
  take(volumeId: string, name: string, source: string): Promise<void> {
    return takeSnapshot(source, this.path(volumeId, name), 'read-only')
  }

  /** Makes a snapshot count. */
  async mark(volumeId: string, name: string): Promise<void> {
    await writeFile(this.#pool.path('complete', volumeId, name), '')
    await syncDirectory(this.#pool.path('complete', volumeId))
    this.#names.delete(volumeId)
  }

  async delete(volumeId: string, names: readonly string[]): Promise<void> {
    for (const name of names) {
      // The other order could leave a mark without data.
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
   * Returns the stream of a transfer, which the caller must read at once. The kernel writes it, so no program walks
   * through the volume's files.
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
   * Receives a hostile stream, and writes it to the disk. Call `mark` afterwards.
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
      // It searches the file system's tree for the parent.
      rights: withSysAdmin(WRITE_FILES),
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
      // A stream can rename the earlier snapshots, and put links in their place.
      const replaced = [...before].filter(([each, uuid]) => this.#identify(volumeId, each) !== uuid)
      await this.delete(volumeId, [...replaced.map(([each]) => each), ...standIns])
    }
    await this.#pool.sync()
  }

  /**
   * A former owner gets differences from a snapshot that it has taken itself. If they share blocks with that parent,
   * btrfs-progs 6.2 looks for it only among received snapshots. Returns the names of snapshots that it finds there.
   */
  async #createStandIns(volumeId: string): Promise<readonly string[]> {
    const own = this.list(volumeId).filter((name) => !readSubvolume(this.path(volumeId, name)).isReceived)
    for (const name of own) await takeAsReceived(this.path(volumeId, name), this.path(volumeId, toStandIn(name)))
    return own.map(toStandIn)
  }

  /** Returns the id of a finished snapshot; undefined for anything else. */
  #identify(volumeId: string, name: string): string | undefined {
    const path = this.path(volumeId, name)
    if (lstatSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) return undefined
    // For a plain directory, this describes the writable subvolume around it.
    const { isReadOnly, uuid } = readSubvolume(path)
    return isReadOnly && !hasNestedSubvolume(path) ? uuid : undefined
  }
}
