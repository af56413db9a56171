/**
 * Runs restic in a sandbox that contains only the directory of its job. Neither the files that restic saves nor the
 * repository that it reads are trusted.
 *
 * restic has no network and no credentials for the target. It accesses a single repository through a `Gateway`.
 */
import { chown } from 'node:fs/promises'
import type { Duplex, Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import * as z from 'zod/mini'
import { dataLoss, hasCode, messageOf, unavailable } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import {
  asUser,
  READ_FILES,
  runConfined,
  WRITE_FILES,
  type ConfinedRequest,
  type SandboxMount,
} from '../../runtime/confined/index.ts'
import { explainRestoreMemory } from './restore-memory.ts'
import type { Workspace } from './workspace.ts'

export interface RepositoryAccess {
  readonly password: string
  /** Opens a connection to the repository's gateway. */
  connect(): Promise<Duplex>
}

export interface Snapshot {
  readonly id: string
  readonly timeMs: number
  /** The files and directories that it contains. */
  readonly paths: readonly string[]
}

interface Run extends Partial<Pick<ConfinedRequest, 'mounts' | 'privileges'>> {
  readonly args: readonly string[]
  /**
   * restic's standard input. If it throws, restic is killed before it sees EOF, so that it saves no truncated stream.
   */
  readonly input?: AsyncIterable<Buffer>
  /** Consumes restic's standard output. If omitted, the last part of the output is returned as text. */
  readonly read?: (output: Readable) => Promise<unknown>
}

/**
 * The program that restic runs in place of rclone. restic's `rclone:` backend speaks HTTP/2 over that program's
 * standard input and output, and this script forwards both to the socket on file descriptor 3.
 */
const BRIDGE = "bash -c 'cat <&3 & cat >&3; kill $!'"
const OUTPUT_LENGTH = 1 << 20
/** The name of the only file in a snapshot of a stream. */
export const STREAM_FILE = '/data'

const SUMMARY = z.object({ total_bytes_processed: z.number() })
const SNAPSHOTS = z.array(z.object({ id: z.string(), time: z.string(), paths: z.array(z.string()) }))

/**
 * Runs restic commands on one repository.
 *
 * @throws internal `program-failed`; failed-precondition `program-missing`; unavailable `node-unreachable`;
 *   resource-exhausted `no-memory`; the signal's reason (from every method)
 */
export class Restic {
  readonly #repository: RepositoryAccess
  readonly #workspace: Workspace
  readonly #signal: AbortSignal

  constructor(repository: RepositoryAccess, workspace: Workspace, signal: AbortSignal) {
    this.#repository = repository
    this.#workspace = workspace
    this.#signal = signal
  }

  async init(): Promise<void> {
    await this.#run({ args: ['init'] })
  }

  /**
   * Backs up a directory, and returns the size of its files in bytes. The directory must not change meanwhile.
   *
   * @param options.skipsUnchanged does not read the files that have the inode, the change time, the modification time
   * and the size of the newest snapshot
   */
  saveDirectory(directory: string, tag: string, { skipsUnchanged = false } = {}): Promise<number> {
    const args = [...(skipsUnchanged ? [] : ['--force']), '/volume']
    const mounts = [{ source: directory, target: '/volume' }]
    return this.#save(tag, { args, mounts, privileges: READ_FILES })
  }

  /** Backs up a stream as a single file, and returns its size in bytes. */
  saveStream(input: AsyncIterable<Buffer>, tag: string): Promise<number> {
    return this.#save(tag, { args: ['--stdin', '--stdin-filename', STREAM_FILE], input })
  }

  /**
   * Backs up files, and returns their size in bytes.
   *
   * @param files each with its path in the snapshot as `target`
   */
  saveFiles(files: readonly SandboxMount[], tag: string): Promise<number> {
    const args = ['--force', ...files.map(({ target }) => target)]
    return this.#save(tag, { args, mounts: files, privileges: READ_FILES })
  }

  async #save(tag: string, run: Run): Promise<number> {
    const args = ['backup', '--json', '--quiet', '--host', 'essaim', `--tag=${tag}`, ...run.args]
    const summary = (await this.#run({ ...run, args })).trim().split('\n').at(-1) ?? ''
    return SUMMARY.parse(JSON.parse(summary)).total_bytes_processed
  }

  async restoreDirectory(snapshotId: string, directory: string): Promise<void> {
    try {
      await this.#run({
        args: ['restore', '--no-lock', '--target', '/restored', snapshotId],
        mounts: [{ source: directory, target: '/restored/volume', writable: true }],
        privileges: WRITE_FILES,
      })
    } catch (error) {
      if (!hasCode(error, 'no-memory')) throw error
      throw await explainRestoreMemory(error, () => this.#countBlobs())
    }
  }

  /** Needs little memory, because restic lists one index file at a time. */
  async #countBlobs(): Promise<number> {
    const filter = ['bash', '-o', 'pipefail', '-c', '"$@" | wc -l', 'restic']
    return Number(await this.#run({ args: ['list', '--no-lock', 'blobs'] }, filter))
  }

  /** Passes a saved stream or file to `read`. The data is known to be complete only when this method resolves. */
  async restoreStream(
    snapshotId: string,
    read: (stream: Readable) => Promise<unknown>,
    path = STREAM_FILE,
  ): Promise<void> {
    await this.#run({ args: ['dump', '--no-lock', snapshotId, path], read })
  }

  /** Lists the snapshots, oldest first. Their times can be trusted only if no worker can write to the repository. */
  async snapshots(): Promise<readonly Snapshot[]> {
    const listed = SNAPSHOTS.parse(JSON.parse(await this.#run({ args: ['snapshots', '--no-lock', '--json'] })))
    return listed
      .map(({ id, time, paths }) => ({ id, timeMs: Date.parse(time), paths }))
      .sort((a, b) => a.timeMs - b.timeMs)
  }

  /** Reads all data, and checks it against its hashes. */
  async verify(): Promise<void> {
    await this.#run({ args: ['check', '--no-lock', '--read-data'] })
  }

  /**
   * Frees the space of deleted snapshots.
   *
   * @throws data-loss `backup-damaged`
   */
  async prune(): Promise<void> {
    // If a blob is stored twice, restic deletes one copy without checking the other. A worker could exploit this by
    // uploading a corrupt duplicate, so verify the repository first.
    if (await this.#hasDuplicates())
      await this.verify().catch((error: unknown) => {
        if (!hasCode(error, 'program-failed')) throw error
        throw dataLoss('backup-damaged', `some data is stored twice, and may be corrupt: ${messageOf(error)}`)
      })
    await this.#run({ args: ['prune'] })
  }

  /** Removes the locks that were not renewed for 30 minutes. */
  async unlock(): Promise<void> {
    await this.#run({ args: ['unlock'] })
  }

  async #hasDuplicates(): Promise<boolean> {
    const filter = ['bash', '-o', 'pipefail', '-c', '"$@" | sort | uniq -d | wc -l', 'restic']
    return Number(await this.#run({ args: ['list', '--no-lock', 'blobs'] }, filter)) !== 0
  }

  async #run(
    { args, mounts = [], privileges = asUser('backup'), input, read }: Run,
    prefix: string[] = [],
  ): Promise<string> {
    await using scratch = await this.#workspace.createDirectory()
    if (privileges.kind === 'user') await chown(scratch.path, privileges.id, privileges.id)
    using opened = new DisposableStack()
    const connection = opened.adopt(await this.#repository.connect(), (each) => each.destroy())
    const stop = new AbortController()
    const restic = runConfined({
      command: [...prefix, 'restic', '--repo', 'rclone:', '--option', `"rclone.program=${BRIDGE}"`, ...args],
      mounts: [{ source: scratch.path, target: '/tmp', writable: true }, ...mounts],
      env: { RESTIC_PASSWORD: this.#repository.password, RESTIC_CACHE_DIR: '/tmp/cache' },
      privileges,
      socket: true,
      signal: AbortSignal.any([this.#signal, stop.signal]),
    })
    const socket = restic.socket as Duplex
    // Kill restic when the connection is lost, because it would otherwise retry for minutes.
    const onClose = (): void => {
      if (!socket.readableEnded) stop.abort(unavailable('node-unreachable', 'the connection to the manager was lost'))
    }
    connection.on('error', () => undefined).once('close', onClose)
    socket.pipe(connection).pipe(socket)
    let output = ''
    const keepEnd = async (stdout: Readable): Promise<void> => {
      for await (const text of stdout.setEncoding('utf8')) output = (output + String(text)).slice(-OUTPUT_LENGTH)
    }
    const reading = (read ?? keepEnd)(restic.stdout).catch((error: unknown) => stop.abort(error))
    if (input) void whenSettled(pipeline(stoppingOnError(input, stop), restic.stdin))
    else restic.stdin.end()
    try {
      await restic.ended
    } finally {
      connection.off('close', onClose).destroy()
      await reading
    }
    stop.signal.throwIfAborted()
    return output
  }
}

async function* stoppingOnError(input: AsyncIterable<Buffer>, stop: AbortController): AsyncGenerator<Buffer> {
  try {
    yield* input
  } catch (error) {
    stop.abort(error)
    throw error
  }
}
