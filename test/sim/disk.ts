/**
 * A simulated disk. Writes stay in a cache until they are synced. A crash keeps a random part of the unsynced writes,
 * torn at 512-byte sectors. Durable writes and syncs take `latencyMs`. Tests can flip bits and fill the disk.
 */
import type { Clock } from '../../src/shared/base/clock.ts'
import type { Random } from '../../src/shared/base/random.ts'
import type { Disk, DiskFile } from '../../src/manager/raft/log/index.ts'

const SECTOR = 512

interface PendingWrite {
  readonly offset: number
  readonly data: Uint8Array
}

class SimFile {
  /** What a reader sees. */
  content = new Uint8Array(0)
  /** The content that survives a power failure. */
  durable = new Uint8Array(0)
  pending: PendingWrite[] = []
}

export interface SimDiskOptions {
  readonly clock: Clock
  readonly random: Random
  readonly latencyMs: () => number
}

export class SimDisk {
  readonly #options: SimDiskOptions
  /** The files that running code sees, and those that survive a power failure. */
  #files = new Map<string, SimFile>()
  #durableNames = new Map<string, SimFile>()
  #life = 0
  full = false
  tornWrites = 0

  constructor(options: SimDiskOptions) {
    this.#options = options
  }

  /** Returns the disk for one process. After a crash, the calls of the old process never return. */
  mount(): Disk {
    const life = this.#life
    const wait = async (withLatency: boolean): Promise<void> => {
      if (withLatency)
        await new Promise<void>((resolve) => this.#options.clock.after(this.#options.latencyMs(), resolve))
      if (life !== this.#life) await new Promise<never>(() => undefined)
    }
    return {
      list: async () => {
        await wait(false)
        return [...this.#files.keys()].sort()
      },
      create: async (name, zeroBytes) => {
        await wait(zeroBytes > 0)
        if (this.full) throw noSpace()
        const file = new SimFile()
        file.content = new Uint8Array(zeroBytes)
        file.durable = new Uint8Array(zeroBytes)
        this.#files.set(name, file)
        return this.#handle(file, wait)
      },
      open: async (name) => {
        await wait(false)
        const file = this.#files.get(name)
        if (file === undefined) throw Object.assign(new Error(`ENOENT: ${name}`), { code: 'ENOENT' })
        return this.#handle(file, wait)
      },
      rename: async (from, to) => {
        await wait(false)
        const file = this.#files.get(from)
        if (file === undefined) throw Object.assign(new Error(`ENOENT: ${from}`), { code: 'ENOENT' })
        this.#files.delete(from)
        this.#files.set(to, file)
      },
      remove: async (name) => {
        await wait(false)
        this.#files.delete(name)
      },
      syncDirectory: async () => {
        await wait(true)
        this.#durableNames = new Map(this.#files)
      },
    }
  }

  #handle(file: SimFile, wait: (withLatency: boolean) => Promise<void>): DiskFile {
    const sync = async (): Promise<void> => {
      const covered = file.pending.length
      await wait(true)
      for (const write of file.pending.splice(0, covered))
        file.durable = overlay(file.durable, write.offset, write.data)
    }
    return {
      size: async () => {
        await wait(false)
        return file.content.length
      },
      read: async (offset, length) => {
        await wait(false)
        return file.content.slice(offset, offset + length)
      },
      write: async (offset, data, durable) => {
        await wait(false)
        if (this.full && offset + data.length > file.content.length) throw noSpace()
        const copy = data.slice()
        file.content = overlay(file.content, offset, copy)
        file.pending.push({ offset, data: copy })
        if (durable) await sync()
      },
      sync,
      close: () => Promise.resolve(),
    }
  }

  /** Cuts the power. Each unsynced sector and each unsynced name randomly survives or not. */
  crash(): void {
    this.#life += 1
    const names = this.#options.random.below(2) === 0 ? this.#durableNames : this.#files
    const survivors = new Map(names)
    for (const file of new Set(survivors.values())) this.#settleFile(file)
    this.#files = survivors
    this.#durableNames = new Map(survivors)
  }

  #settleFile(file: SimFile): void {
    for (const write of file.pending.splice(0)) {
      const mode = this.#options.random.below(3)
      if (mode === 0) continue
      if (mode === 1) {
        file.durable = overlay(file.durable, write.offset, write.data)
        continue
      }
      this.tornWrites += 1
      for (let at = 0; at < write.data.length;) {
        const end = Math.min(write.data.length, (Math.floor((write.offset + at) / SECTOR) + 1) * SECTOR - write.offset)
        if (this.#options.random.below(2) === 0)
          file.durable = overlay(file.durable, write.offset + at, write.data.subarray(at, end))
        at = end
      }
    }
    file.content = file.durable.slice()
  }

  /** Kills the process without cutting the power, so that unsynced writes are kept. */
  kill(): void {
    this.#life += 1
    for (const file of this.#files.values()) {
      file.pending = []
      file.durable = file.content.slice()
    }
    this.#durableNames = new Map(this.#files)
  }

  names(): readonly string[] {
    return [...this.#files.keys()].sort()
  }

  bytes(name: string): Uint8Array {
    return this.#files.get(name)?.content ?? new Uint8Array(0)
  }

  flip(name: string, offset: number): void {
    const file = this.#files.get(name)
    if (file === undefined) return
    file.content[offset] = (file.content[offset] ?? 0) ^ 0x41
    file.durable = file.content.slice()
  }

  clone(): SimDisk {
    const copy = new SimDisk(this.#options)
    for (const [name, file] of this.#files) {
      const twin = new SimFile()
      twin.content = file.content.slice()
      twin.durable = file.content.slice()
      copy.#files.set(name, twin)
    }
    copy.#durableNames = new Map(copy.#files)
    return copy
  }
}

function noSpace(): Error {
  return Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC' })
}

/** Writes in place if the data fits. */
function overlay(target: Uint8Array<ArrayBuffer>, offset: number, data: Uint8Array): Uint8Array<ArrayBuffer> {
  let result = target
  if (offset + data.length > target.length) {
    result = new Uint8Array(offset + data.length)
    result.set(target)
  }
  result.set(data, offset)
  return result
}
