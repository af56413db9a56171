/**
 * Stores essaimd's swarm state in `<data-root>/swarm/state.json`. The file is written only after a
 * successful init or join, so without it the node is in no swarm.
 */
import { createWriteStream } from 'node:fs'
import { mkdir, mkdtemp, readdir, rename, rm } from 'node:fs/promises'
import path from 'node:path'
import type { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { dataLoss } from '../../shared/base/errors.ts'
import type { AskedAddresses } from './addresses.ts'
import { readWithSpare, removeWithSpare, writeWithSpare } from '../../shared/base/checked-file.ts'
import { removeDirectory } from './remove-directory.ts'

export interface SwarmRecord {
  readonly nodeId: string
  readonly clusterId: string
  readonly role: 'worker' | 'manager'
  readonly listen: { readonly host: string; readonly port: number }
  readonly advertise: { readonly host: string; readonly port: number }
  readonly dataPathAddress: string
  /** The addresses that the user set. Absent in records of earlier versions. */
  readonly asked?: AskedAddresses
  /**
   * Whether the machine itself had the advertised address. Always false behind NAT. Absent in records of earlier
   * versions.
   */
  readonly isAddressOwn?: boolean
  /**
   * The advertised address before its last change. If this machine was cloned from another, that machine may start
   * again at this address, so the search for a twin includes it.
   */
  readonly formerAddress?: string | undefined
  /** Address of another machine that was found to run as this node. This machine then stays out of the cluster. */
  readonly twin?: string | undefined
  /** The last known managers. Their addresses are `host:port`. */
  readonly managers: readonly KnownManager[]
}

export interface KnownManager {
  /** '' if only the address is known. */
  readonly nodeId: string
  readonly address: string
}

/** Name of the backup from which a cluster is being restored. */
const RESTORE_FILE = 'restore.backup'
/** Prefix of directories in the data root. Each holds one backup while it is received. */
const UPLOAD_PREFIX = 'restore-'

/** A received backup. It is deleted when disposed. */
export interface ReceivedBackup extends AsyncDisposable {
  readonly file: string
}

export class SwarmState {
  readonly dir: string
  readonly certificatesDir: string
  readonly #dataRoot: string

  constructor(dataRoot: string) {
    this.#dataRoot = dataRoot
    this.dir = path.join(dataRoot, 'swarm')
    this.certificatesDir = path.join(this.dir, 'certificates')
  }

  get restoreFile(): string {
    return path.join(this.dir, RESTORE_FILE)
  }

  /** @throws data-loss `swarm-state` */
  async read(): Promise<SwarmRecord | undefined> {
    const file = path.join(this.dir, 'state.json')
    const text = readWithSpare(file)
    if (text === undefined) return undefined
    try {
      const parsed = JSON.parse(text) as Partial<SwarmRecord> | null
      if (parsed?.nodeId !== undefined && parsed.clusterId !== undefined) return parsed as SwarmRecord
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error
    }
    throw dataLoss('swarm-state', `${file} is corrupt: delete it, start essaimd, and join the swarm again`)
  }

  async write(record: SwarmRecord): Promise<void> {
    await mkdir(this.dir, { recursive: true, mode: 0o700 })
    await writeWithSpare(path.join(this.dir, 'state.json'), `${JSON.stringify(record, undefined, 2)}\n`)
  }

  async prepare(): Promise<void> {
    await mkdir(this.dir, { recursive: true, mode: 0o700 })
  }

  /**
   * Stores a backup in its own directory, because another command may use the swarm's directory during the transfer.
   * Rejects with the signal's reason or the stream's error.
   */
  async receiveBackup(backup: Readable, signal: AbortSignal): Promise<ReceivedBackup> {
    const directory = await mkdtemp(path.join(this.#dataRoot, UPLOAD_PREFIX))
    const remove = (): Promise<void> => rm(directory, { recursive: true, force: true })
    const file = path.join(directory, RESTORE_FILE)
    try {
      await pipeline(backup, createWriteStream(file, { mode: 0o600 }), { signal })
    } catch (error) {
      await remove()
      throw error
    }
    return { file, [Symbol.asyncDispose]: remove }
  }

  /** Moves the backup to `restoreFile`. It stays there until `removeBackup` or `removeAll`. */
  async keepBackup(received: ReceivedBackup): Promise<void> {
    await this.prepare()
    await rename(received.file, this.restoreFile)
  }

  async removeBackup(): Promise<void> {
    await rm(this.restoreFile, { force: true })
  }

  /** Removes incomplete uploads that a killed essaimd left. */
  async removeUploads(): Promise<void> {
    for (const name of await readdir(this.#dataRoot)) {
      if (name.startsWith(UPLOAD_PREFIX)) await rm(path.join(this.#dataRoot, name), { recursive: true, force: true })
    }
  }

  /**
   * Removes a manager's files. The membership record goes first, so that an interrupted removal leaves no membership.
   */
  async removeManagerFiles(): Promise<void> {
    await removeWithSpare(path.join(this.dir, 'member.json'))
    await removeDirectory(path.join(this.dir, 'raft'))
    for (const name of ['raft-keys.json', 'manager.json', RESTORE_FILE])
      await removeWithSpare(path.join(this.dir, name))
  }

  /**
   * Removes all files of the swarm. With `keepRoot`, keeps a root certificate that the user placed for an external CA
   * before an init.
   */
  async removeAll(options: { readonly keepRoot: boolean }): Promise<void> {
    await removeWithSpare(path.join(this.dir, 'state.json'))
    await this.removeManagerFiles()
    for (const name of ['swarm-node.crt', 'swarm-node.key', 'swarm-node.key.previous'])
      await removeWithSpare(path.join(this.certificatesDir, name))
    if (!options.keepRoot) await removeDirectory(this.dir)
  }
}
