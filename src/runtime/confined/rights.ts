/** Gives programs rights on files in a user namespace, where they have no capability on the host. */
import { closeSync } from 'node:fs'
import { messageOf, throwIfTransient } from '../../shared/base/errors.ts'
import { OWN_USERS } from '../../shared/base/own-users.ts'
import type { Owner } from '../tree/index.ts'
import { createUserNamespace } from '../userns/kernel.ts'
import { formatRange, type IdRanges } from '../userns/subordinate-ids.ts'
import { WRITE_FILES, type NamespaceRights, type Rights } from './contract.ts'

/** Says which ids a job's files have on the host, and so which rights a program needs for them. It is plain data. */
export type FileOwners =
  | { readonly kind: 'stack'; readonly ids: IdRanges }
  /** The files are in mounts with the ids of `SandboxNamespaces.forMounts`. */
  | { readonly kind: 'shifted' }
  /**
   * The kernel cannot map the mounts of a container afterwards. If they are mapped already, only a `user` of that
   * mapping can create files in them.
   */
  | { readonly kind: 'unchanged'; readonly user?: Owner | undefined }
  /** The program must be user 0. A file server, for example, knows nothing of capabilities. */
  | { readonly kind: 'needs-root' }

/** The ids of the host's root, services and people. */
const HOST_IDS = 0x1_0000
/** The host's id of the shifted root. The ids of stacks end here. */
const FIRST_ID = 0x7000_0000
const ID_COUNT = 2 ** 32 - 1
/**
 * Images may have any owner, such as 4294967294 from NFS. So all ids are shifted, except 65,536 from 2415919103 on, which
 * would become the `HOST_IDS`.
 */
const SHIFTED_IDS = [
  `0 ${FIRST_ID} ${ID_COUNT - FIRST_ID}`,
  `${ID_COUNT - FIRST_ID + HOST_IDS} ${HOST_IDS} ${FIRST_ID - HOST_IDS}`,
]
/** Without an id on the disk, the host's root could create no file in a mount, such as overlayfs' work directory. */
const HOST_ROOT = `${ID_COUNT - FIRST_ID} 0 1`
const UNCHANGED_IDS = [`0 0 ${ID_COUNT}`]
const ROOT: Owner = { uid: 0, gid: 0 }
const COPIER: Owner = { uid: OWN_USERS.copier, gid: OWN_USERS.copier }

/** Descriptors that stay open. */
export interface SandboxNamespaces {
  readonly shifted: number
  /** The shifted ids, and the host's root. */
  readonly forMounts: number
  readonly unchanged: number
}

let opening: Promise<SandboxNamespaces | { readonly problem: string }> | undefined

/**
 * Creates the namespaces, or says why the machine cannot. essaimd calls this at its start, and only the first call tries.
 * Otherwise an attacker who provokes a later error would get the host's root.
 */
export function openSandboxNamespaces(): NonNullable<typeof opening> {
  const create = (ids: readonly string[]): Promise<number> => createUserNamespace({ uids: ids, gids: ids })
  opening ??= Promise.all([create(SHIFTED_IDS), create([...SHIFTED_IDS, HOST_ROOT]), create(UNCHANGED_IDS)]).then(
    ([shifted, forMounts, unchanged]) => ({ shifted, forMounts, unchanged }),
    (error: unknown) => {
      throwIfTransient(error)
      return { problem: messageOf(error) }
    },
  )
  return opening
}

export function asShiftedRoot({ shifted }: SandboxNamespaces): NamespaceRights {
  return { kind: 'namespace', namespaceFd: shifted, user: ROOT, onHost: { uid: FIRST_ID, gid: FIRST_ID } }
}

/**
 * Returns the lowest rights with which a program can change files of these owners. Dispose of the result after the start.
 *
 * @throws the system's error
 */
export async function chooseRights(owners: FileOwners): Promise<Rights & Disposable> {
  if (owners.kind === 'stack') return await asRootOf(owners.ids)
  return { ...(await findSharedRights(owners)), [Symbol.dispose]: () => undefined }
}

async function findSharedRights(owners: Exclude<FileOwners, { kind: 'stack' }>): Promise<Rights> {
  if (owners.kind === 'needs-root') return WRITE_FILES
  const namespaces = await openSandboxNamespaces()
  if ('problem' in namespaces) return WRITE_FILES
  if (owners.kind === 'shifted') return asShiftedRoot(namespaces)
  const { user = COPIER } = owners
  return { kind: 'namespace', namespaceFd: namespaces.unchanged, user, onHost: user }
}

/** The namespace is a new one, so the program has no capabilities in that of the stack's containers. */
async function asRootOf({ uids, gids }: IdRanges): Promise<NamespaceRights & Disposable> {
  const namespaceFd = await createUserNamespace({ uids: [formatRange(uids)], gids: [formatRange(gids)] })
  const onHost = { uid: uids.first, gid: gids.first }
  return { kind: 'namespace', namespaceFd, user: ROOT, onHost, [Symbol.dispose]: () => closeSync(namespaceFd) }
}
