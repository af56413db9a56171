/**
 * The machine's disk. Uses callbacks on raw file descriptors, which cost half as much as `FileHandle` and run off the
 * calling thread.
 */
import fs from 'node:fs'
import path from 'node:path'
import { promisify } from 'node:util'
import { ignoreErrno } from '../../../shared/base/errors.ts'
import type { Disk, DiskFile } from './disk.ts'

const openAsync = promisify(fs.open)
const closeAsync = promisify(fs.close)
const writeAsync = promisify(fs.write) as unknown as (
  fd: number,
  data: Uint8Array,
  offset: number,
  length: number,
  position: number,
) => Promise<{ bytesWritten: number }>
const readAsync = promisify(fs.read) as unknown as (
  fd: number,
  data: Uint8Array,
  offset: number,
  length: number,
  position: number,
) => Promise<{ bytesRead: number }>
const dataSyncAsync = promisify(fs.fdatasync)
const syncAsync = promisify(fs.fsync)
const statAsync = promisify(fs.fstat)

/** Files are filled with zeros in pieces of this size. */
const ZEROS = new Uint8Array(1 << 20)

class NodeFile implements DiskFile {
  readonly #fd: number
  readonly #file: string
  /** Opened with O_DSYNC: a durable write is then one system call on the thread pool instead of two. */
  #durableFd: number | undefined

  constructor(fd: number, file: string) {
    this.#fd = fd
    this.#file = file
  }

  async size(): Promise<number> {
    return (await statAsync(this.#fd)).size
  }

  async read(offset: number, length: number): Promise<Uint8Array> {
    const data = new Uint8Array(length)
    let done = 0
    while (done < length) {
      const { bytesRead } = await readAsync(this.#fd, data, done, length - done, offset + done)
      if (bytesRead === 0) break
      done += bytesRead
    }
    return data.subarray(0, done)
  }

  async write(offset: number, data: Uint8Array, durable: boolean): Promise<void> {
    if (durable) this.#durableFd ??= await openAsync(this.#file, fs.constants.O_WRONLY | fs.constants.O_DSYNC)
    const fd = durable ? (this.#durableFd ?? this.#fd) : this.#fd
    let done = 0
    while (done < data.length) {
      const { bytesWritten } = await writeAsync(fd, data, done, data.length - done, offset + done)
      done += bytesWritten
    }
  }

  sync(): Promise<void> {
    return dataSyncAsync(this.#fd)
  }

  async close(): Promise<void> {
    if (this.#durableFd !== undefined) await closeAsync(this.#durableFd)
    this.#durableFd = undefined
    await closeAsync(this.#fd)
  }
}

/** Opens a directory. Files have mode 0600, because they hold the cluster's secrets, even though encrypted. */
export async function openNodeDisk(directory: string): Promise<Disk> {
  await fs.promises.mkdir(directory, { recursive: true, mode: 0o700 })
  const at = (name: string): string => path.join(directory, name)
  return {
    list: async () => (await fs.promises.readdir(directory)).sort(),
    async create(name, zeroBytes) {
      const fd = await openAsync(at(name), fs.constants.O_RDWR | fs.constants.O_CREAT | fs.constants.O_TRUNC, 0o600)
      const file = new NodeFile(fd, at(name))
      try {
        for (let offset = 0; offset < zeroBytes; offset += ZEROS.length) {
          await file.write(offset, ZEROS.subarray(0, Math.min(ZEROS.length, zeroBytes - offset)), false)
        }
        if (zeroBytes > 0) await syncAsync(fd)
      } catch (error) {
        await file.close()
        await fs.promises.rm(at(name), { force: true })
        throw error
      }
      return file
    },
    open: async (name) => new NodeFile(await openAsync(at(name), fs.constants.O_RDWR), at(name)),
    rename: (from, to) => fs.promises.rename(at(from), at(to)),
    async remove(name) {
      await fs.promises.unlink(at(name)).catch(ignoreErrno('ENOENT'))
    },
    async syncDirectory() {
      const fd = await openAsync(directory, fs.constants.O_RDONLY)
      try {
        await syncAsync(fd)
      } finally {
        await closeAsync(fd)
      }
    },
  }
}
