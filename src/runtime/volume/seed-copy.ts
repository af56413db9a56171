/**
 * Gives the copy of a project's directory its owners, modes and times. The copy arrives with `ATTRIBUTES_FILE`, which
 * is removed last. So an interrupted call is repeated, and a finished one never undoes the changes of tasks.
 */
import { closeSync, fstatSync, lstatSync, unlinkSync } from 'node:fs'
import { posix } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { ATTRIBUTES_FILE, type CopiedFile, type CopyAttributes } from '../../shared/api-types/copies.ts'
import { invalidArgument, unlessMalformed } from '../../shared/base/errors.ts'
import { syncFilesystem } from '../layers/linux/syscalls.ts'
import { ENTRIES_PER_BATCH, ON_PATH, openDirectoryAt, openEntry, readTextInRoot, setTimes } from '../tree/index.ts'
import { statInRoot, toBytes, within, withRoot } from '../tree/index.ts'
import { isSeedPath } from './seed-record.ts'

const MAX_ATTRIBUTES_BYTES = 32 << 20
/** `chown` takes the next number to mean "unchanged". */
const MAX_ID = 2 ** 32 - 2
/** On a directory, the setgid and sticky bits grant no privileges. */
const DIRECTORY_MODE_BITS = 0o3777
const FILE_MODE_BITS = 0o777

/**
 * Returns undefined for a copy without attributes: one from a git repository, or from an earlier client.
 *
 * @param image the directory at which the copy's image is mounted
 * @throws invalid-argument `bad-seed`; the system's error
 */
export function readCopyAttributes(image: string): CopyAttributes | undefined {
  if (withRoot(image, (root) => statInRoot(root, ATTRIBUTES_FILE))?.isFile() !== true) return undefined
  const text = readTextInRoot(image, ATTRIBUTES_FILE, MAX_ATTRIBUTES_BYTES)
  const { files, isPersonal } = unlessMalformed(() => JSON.parse(text) as Partial<CopyAttributes> | null) ?? {}
  if (Array.isArray(files) && files.every(isCopiedFile)) return { files, isPersonal: isPersonal === true }
  throw invalidArgument('bad-seed', 'the list of the owners of the copied files is invalid or too long')
}

function isCopiedFile(value: unknown): value is CopiedFile {
  const { path, uid, gid, mode, modifiedMs } = Object(value) as Record<string, unknown>
  const isId = (id: unknown): boolean => Number.isInteger(id) && Number(id) >= 0 && Number(id) <= MAX_ID
  const isTime = typeof modifiedMs === 'number' && Number.isSafeInteger(Math.trunc(modifiedMs))
  return (path === '.' || isSeedPath(path)) && isId(uid) && isId(gid) && Number.isInteger(mode) && isTime
}

/**
 * Does nothing unless the volume has just been filled. A personal copy stays root's, until a task gets it.
 *
 * @throws the system's error
 */
export async function finishCopy(volume: number, { files, isPersonal }: CopyAttributes): Promise<void> {
  const marker = lstatSync(within(volume, ATTRIBUTES_FILE), { throwIfNoEntry: false })
  if (marker?.isFile() !== true || marker.uid !== 0) return
  for (const [index, file] of files.entries()) {
    if (index % ENTRIES_PER_BATCH === 0) await setImmediate()
    setAttributes(volume, isPersonal ? { ...file, uid: 0, gid: 0 } : file)
  }
  await syncFilesystem(`/proc/self/fd/${volume}`)
  unlinkSync(within(volume, ATTRIBUTES_FILE))
}

/** Follows no link, and skips a missing file. */
function setAttributes(volume: number, { path, uid, gid, mode, modifiedMs }: CopiedFile): void {
  using opened = new DisposableStack()
  const parent = openDirectoryAt(volume, toBytes(posix.dirname(path)))
  if (parent === undefined) return
  const fd = openEntry(opened.adopt(parent, closeSync), toBytes(posix.basename(path)))
  if (fd === undefined) return
  const stats = fstatSync(opened.adopt(fd, closeSync))
  ON_PATH.chown(fd, uid, gid)
  if (!stats.isSymbolicLink()) ON_PATH.chmod(fd, mode & (stats.isDirectory() ? DIRECTORY_MODE_BITS : FILE_MODE_BITS))
  const modifiedNs = BigInt(Math.round(modifiedMs * 1_000)) * 1_000n
  setTimes(fd, modifiedNs, modifiedNs)
}
