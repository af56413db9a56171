/** The log's interface to the disk: one directory. The simulator implements it with injected faults. */

export interface DiskFile {
  size(): Promise<number>
  /** Reads up to `length` bytes from `offset`; fewer at the end of the file. */
  read(offset: number, length: number): Promise<Uint8Array>
  /** Writes at `offset`. With `durable`, resolves only when data and size would survive a power failure. */
  write(offset: number, data: Uint8Array, durable: boolean): Promise<void>
  sync(): Promise<void>
  close(): Promise<void>
}

export interface Disk {
  list(): Promise<readonly string[]>
  /** Creates a file, or empties an existing one, and fills it with `zeroBytes` zeros that are allocated and durable. */
  create(name: string, zeroBytes: number): Promise<DiskFile>
  /** Opens an existing file for reading and writing. */
  open(name: string): Promise<DiskFile>
  /** Renames a file atomically and replaces `to` if it exists. */
  rename(from: string, to: string): Promise<void>
  /** Removes a file. Readers that have it open can continue. A missing file is not an error. */
  remove(name: string): Promise<void>
  /** Makes creations, renames and removals durable. */
  syncDirectory(): Promise<void>
}
