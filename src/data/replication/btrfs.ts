/** Creates, inspects and deletes btrfs subvolumes. Callers pass only paths that no container can change. */
import { closeSync, constants, openSync } from 'node:fs'
import { lstat, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreErrno, internalError, systemErrorCode } from '../../shared/base/errors.ts'
import { libc, systemError } from '../../shared/base/libc.ts'
import { runProgram } from '../../shared/base/program.ts'
import { deleteTree } from '../../runtime/tree/index.ts'

export const BTRFS_MAGIC = 0x9123_683e

/** From linux/btrfs.h: the ioctl numbers, the sizes of their arguments, and the offsets of the fields that are used. */
const GET_SUBVOL_INFO = {
  request: 0x81f8_943c,
  bytes: 504,
  flags: 288,
  uuid: 296,
  parentUuid: 312,
  receivedUuid: 328,
  ctransid: 344,
}
const GET_SUBVOL_ROOTREF = { request: 0xd000_943d, bytes: 4_096, count: 4_088 }
const SET_RECEIVED_SUBVOL = { request: 0xc0c8_9425, bytes: 200, uuid: 0, stransid: 16 }
const ROOT_READ_ONLY = 1n
const UUID_BYTES = 16
/** The inode number of every subvolume's root. */
const ROOT_INODE = 256

export interface Subvolume {
  readonly uuid: string
  /** The UUID of the subvolume from which this snapshot was taken. */
  readonly parentUuid: string
  /** The id of the last transaction that changed a file. It is reliable only after the file system has been synced. */
  readonly changedIn: bigint
  readonly isReadOnly: boolean
  /** True if `btrfs receive` has created the subvolume. */
  readonly isReceived: boolean
}

/**
 * Reads the metadata of a subvolume.
 *
 * @throws the error of a system call, such as ENOENT
 */
export function readSubvolume(path: string): Subvolume {
  const { flags, uuid, parentUuid, receivedUuid, ctransid } = GET_SUBVOL_INFO
  const info = ask(path, GET_SUBVOL_INFO)
  return {
    uuid: info.toString('hex', uuid, uuid + UUID_BYTES),
    parentUuid: info.toString('hex', parentUuid, parentUuid + UUID_BYTES),
    changedIn: info.readBigUInt64LE(ctransid),
    isReadOnly: (info.readBigUInt64LE(flags) & ROOT_READ_ONLY) !== 0n,
    isReceived: info.subarray(receivedUuid, receivedUuid + UUID_BYTES).some((byte) => byte !== 0),
  }
}

/**
 * Returns true if the subvolume contains a nested subvolume. Any user can create nested subvolumes, and snapshots omit
 * their contents.
 *
 * @throws the error of a system call
 */
export function hasNestedSubvolume(path: string): boolean {
  try {
    return ask(path, GET_SUBVOL_ROOTREF).readUInt8(GET_SUBVOL_ROOTREF.count) > 0
  } catch (error) {
    if (systemErrorCode(error) === 'EOVERFLOW') return true
    throw error
  }
}

function ask(path: string, { request, bytes }: { readonly request: number; readonly bytes: number }): Buffer {
  const fd = openDirectory(path)
  try {
    const response = Buffer.alloc(bytes)
    if (libc.ioctl(fd, request, response) < 0) throw systemError('ioctl', path)
    return response
  } finally {
    closeSync(fd)
  }
}

function openDirectory(path: string): number {
  return openSync(path, constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW)
}

/**
 * Creates an empty subvolume.
 *
 * @throws the errors of `runDiskTool`
 */
export async function createSubvolume(path: string): Promise<void> {
  await runDiskTool('btrfs', 'subvolume', 'create', path)
}

/**
 * Takes a snapshot that contains all writes made before the call. The snapshot is on disk when this resolves.
 *
 * @throws the errors of `runDiskTool`
 */
export async function takeSnapshot(source: string, target: string, access: 'read-only' | 'writable'): Promise<void> {
  await runDiskTool('btrfs', 'subvolume', 'snapshot', ...(access === 'read-only' ? ['-r'] : []), source, target)
}

/**
 * Takes a writable snapshot, and marks it so that `btrfs receive` treats it as a received copy of `source`.
 *
 * @throws internal `pool-failed`; the errors of `runDiskTool`
 */
export async function takeAsReceived(source: string, target: string): Promise<void> {
  const { uuid, changedIn } = readSubvolume(source)
  const argument = Buffer.alloc(SET_RECEIVED_SUBVOL.bytes)
  argument.write(uuid, SET_RECEIVED_SUBVOL.uuid, 'hex')
  argument.writeBigUInt64LE(changedIn, SET_RECEIVED_SUBVOL.stransid)
  await takeSnapshot(source, target, 'writable')
  const fd = openDirectory(target)
  const result = await libc.slowIoctl(fd, SET_RECEIVED_SUBVOL.request, argument).finally(() => closeSync(fd))
  if (result < 0) throw internalError('pool-failed', `cannot mark ${target} as received`)
}

/**
 * Deletes a subvolume, a directory or a file, including nested subvolumes. No process may still be writing to it.
 *
 * @throws the errors of `runDiskTool`
 */
export async function deleteSubvolume(path: string): Promise<void> {
  const found = await lstat(path).catch(ignoreErrno('ENOENT'))
  if (found === undefined) return
  const isSubvolume = found.isDirectory() && found.ino === ROOT_INODE
  if (isSubvolume && hasNestedSubvolume(path)) {
    await runDiskTool('btrfs', 'property', 'set', '-f', '-t', 'subvol', path, 'ro', 'false')
    await deleteDirectories(path)
  } else if (found.isDirectory() && !isSubvolume) await deleteDirectories(path)
  await (isSubvolume ? runDiskTool('btrfs', 'subvolume', 'delete', path) : deleteTree(path))
}

async function deleteDirectories(path: string): Promise<void> {
  for (const entry of await readdir(path, { withFileTypes: true }))
    if (entry.isDirectory()) await deleteSubvolume(join(path, entry.name))
}

/** The timeout for programs that work on the pool. A snapshot first flushes all cached data, which can take minutes. */
const DISK_TOOL_TIMEOUT_MS = 15 * 60_000

/**
 * Runs a program that works on the pool, and returns its output.
 *
 * @throws failed-precondition `program-missing`; internal `program-failed`
 */
export async function runDiskTool(program: string, ...args: readonly string[]): Promise<string> {
  return (await runProgram(program, args, { timeoutMs: DISK_TOOL_TIMEOUT_MS })).stdout.trim()
}
