/** Reads the owners, modes and times of a directory that is copied into a new volume. */
import { lstatSync } from 'node:fs'
import { join, posix } from 'node:path'
import type { CopiedFile, CopyAttributes } from '../../shared/api-types/copies.ts'
import type { LocalTrees } from './local.ts'

/** The user namespace of a contained stack has no higher ids. */
const MAX_CONTAINER_ID = 65_533
/** Accounts of macOS, whose ids survive a transfer with tar or rsync. Their group is `staff`. */
const MAC_ACCOUNTS = { firstUid: 501, lastUid: 599, gid: 20 }

/**
 * @param directory on this machine
 * @param tree the digest of its copied files
 * @throws the system's error if a file has vanished
 */
export function collectCopyAttributes(local: LocalTrees, directory: string, tree: string): CopyAttributes {
  const files = ['.', ...listPaths(local, tree, '.')].map((path) => {
    const { uid, gid, mode, mtimeMs } = lstatSync(join(directory, path))
    return { path, uid, gid, mode: process.platform === 'win32' ? 0o755 : mode & 0o7777, modifiedMs: mtimeMs }
  })
  return toCopyAttributes(files, { platform: process.platform, uid: process.getuid?.() })
}

function listPaths(local: LocalTrees, tree: string, parent: string): readonly string[] {
  return local.listDirectory(tree).flatMap((member) => {
    const path = posix.join(parent, member.Name)
    return member.Type === 'folder' ? [path, ...listPaths(local, member.Digest, path)] : path
  })
}

/**
 * Only on Linux do containers leave their own ids on the files. Elsewhere, the ids mean nothing to them, and are
 * replaced by root's.
 *
 * @param client the system and the user that read the files
 */
export function toCopyAttributes(
  files: readonly CopiedFile[],
  client: { readonly platform: string; readonly uid: number | undefined },
): CopyAttributes {
  const isOfClient = files.every(({ uid }) => uid === client.uid)
  const hasHighIds = files.some(({ uid, gid }) => Math.max(uid, gid) > MAX_CONTAINER_ID)
  if (client.platform !== 'linux' || files.every(isOfMacAccount) || (isOfClient && hasHighIds))
    return { files: files.map((file) => ({ ...file, uid: 0, gid: 0 })), isPersonal: true }
  return { files, isPersonal: isOfClient }
}

function isOfMacAccount({ uid, gid }: CopiedFile): boolean {
  return gid === MAC_ACCOUNTS.gid && uid >= MAC_ACCOUNTS.firstUid && uid <= MAC_ACCOUNTS.lastUid
}
