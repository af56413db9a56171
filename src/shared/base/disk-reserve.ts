/** The part of a node's disk that builds, uploads and archived logs leave to Raft and to the tasks. */
import { statfsSync, type StatsFs } from 'node:fs'

/** The reserve is a fixed amount, or a share of a small disk. */
const RESERVE_BYTES = 2 ** 30
const RESERVE_INODES = 100_000
const RESERVE_SHARE = 0.1

export type DiskStats = Pick<StatsFs, 'blocks' | 'bavail' | 'bsize' | 'files' | 'ffree'>

/** Returns the size of the reserve in bytes. */
export const computeReserve = ({ blocks, bsize }: DiskStats): number =>
  Math.min(RESERVE_BYTES, blocks * bsize * RESERVE_SHARE)

/** Returns how many bytes may be written. Negative if the reserve is already touched. */
export function computeRoom(stats: DiskStats): number {
  const bytes = stats.bavail * stats.bsize - computeReserve(stats)
  // Empty files take no blocks, but Raft cannot write without inodes either. With `files: 0`, there is no such limit.
  const lacksInodes = stats.ffree < Math.min(RESERVE_INODES, stats.files * RESERVE_SHARE)
  return lacksInodes ? Math.min(bytes, -1) : bytes
}

/** Returns `computeRoom` for the disk of a folder. */
export const roomOn = (folder: string): number => computeRoom(statfsSync(folder))
