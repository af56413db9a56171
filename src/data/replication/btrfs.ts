/** Creates, inspects and deletes btrfs subvolumes. Callers pass only paths that no container can change. */
import { closeSync, constants, openSync } from 'node:fs'
import { lstat, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreErrno, internalError, systemErrorCode } from '../../shared/base/errors.ts'
import { libc, systemError } from '../../shared/base/libc.ts'
import { runProgram } from '../../shared/base/program.ts'
import { deleteTree } from '../../runtime/tree/index.ts'

export const BTRFS_MAGIC = 0x9123_683e

/** From linux/btrfs.h: the calls, the sizes of their arguments, and the offsets of the fields that are read. */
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
  /** The subvolume of which this one is a snapshot. */
  readonly parentUuid: string
  /** The last transaction that changed a file. It counts only after the file system was synced. */
  readonly changedIn: bigint
  readonly isReadOnly: boolean
  /** `btrfs receive` has made it. */
  readonly isReceived: boolean
}

/** @throws the system's error, such as ENOENT */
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

/** Returns whether the subvolume contains another one. Every user can create one, and snapshots leave it out. */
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
    const answer = Buffer.alloc(bytes)
    if (libc.ioctl(fd, request, answer) < 0) throw systemError('ioctl', path)
    return answer
  } finally {
    closeSync(fd)
  }
}

function openDirectory(path: string): number {
  return openSync(path, constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW)
}

export async function createSubvolume(path: string): Promise<void> {
  await runDiskTool('btrfs', 'subvolume', 'create', path)
}

/** The snapshot has all writes that were made before the call, and is on the disk when this resolves. */
export async function takeSnapshot(source: string, target: string, access: 'read-only' | 'writable'): Promise<void> {
  await runDiskTool('btrfs', 'subvolume', 'snapshot', ...(access === 'read-only' ? ['-r'] : []), source, target)
}

/** Takes a writable snapshot that `btrfs receive` takes for a received copy of `source`. */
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

/** Deletes a subvolume, a directory or a file, with all subvolumes inside. Nothing may write there any more. */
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

/** Time limit for a program that works on the pool. A snapshot first writes all cached data, which can take minutes. */
const DISK_TOOL_TIMEOUT_MS = 15 * 60_000

/** Returns the program's output. @throws as `runProgram` */
export async function runDiskTool(program: string, ...args: readonly string[]): Promise<string> {
  return (await runProgram(program, args, { timeoutMs: DISK_TOOL_TIMEOUT_MS })).stdout.trim()
}
