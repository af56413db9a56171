/** Gives programs privileges over files through user namespaces, so that they need no capabilities on the host. */
import { closeSync } from 'node:fs'
import { messageOf, throwIfTransient } from '../../shared/base/errors.ts'
import { OWN_USERS } from '../../shared/base/own-users.ts'
import type { Owner } from '../tree/index.ts'
import { createUserNamespace } from '../userns/kernel.ts'
import { formatRange, type IdRanges } from '../userns/subordinate-ids.ts'
import { WRITE_FILES, type NamespacePrivileges, type SandboxPrivileges } from './contract.ts'

/**
 * Describes which host ids own a job's files, which determines the privileges that a program needs. The value is plain
 * data, so it can be serialised.
 */
export type FileOwners =
  | { readonly kind: 'stack'; readonly ids: IdRanges }
  /** The files are in mounts that are id-mapped with `SandboxNamespaces.forMounts`. */
  | { readonly kind: 'shifted' }
  /**
   * The files keep their host ids, because the kernel cannot id-map the existing mounts of a container. If the mounts
   * are already id-mapped, `user` must be an id of that mapping, or the program cannot create files.
   */
  | { readonly kind: 'unchanged'; readonly user?: Owner | undefined }
  /**
   * The program must run as the host's root. A file server, for example, checks only the uid and ignores capabilities.
   */
  | { readonly kind: 'needs-root' }

/** The number of ids, counted from 0, that are reserved for the host's root, services and users. */
const HOST_IDS = 0x1_0000
/** The host id of root in the shifted namespace. The id ranges of stacks end below this id. */
const FIRST_ID = 0x7000_0000
const ID_COUNT = 2 ** 32 - 1
/**
 * The id map of the shifted namespace. Files in images can have any owner, such as 4294967294 from NFS, so almost all
 * ids are mapped. The exception is the 65,536 ids from 2415919103 upwards, which would wrap around to the `HOST_IDS`.
 */
const SHIFTED_IDS = [
  `0 ${FIRST_ID} ${ID_COUNT - FIRST_ID}`,
  `${ID_COUNT - FIRST_ID + HOST_IDS} ${HOST_IDS} ${FIRST_ID - HOST_IDS}`,
]
/**
 * An id map entry for the host's root. Without it, root could not create files in an id-mapped mount, such as the work
 * directory of overlayfs.
 */
const HOST_ROOT = `${ID_COUNT - FIRST_ID} 0 1`
const UNCHANGED_IDS = [`0 0 ${ID_COUNT}`]
const ROOT: Owner = { uid: 0, gid: 0 }
const COPIER: Owner = { uid: OWN_USERS.copier, gid: OWN_USERS.copier }

/** The file descriptors of the shared user namespaces. They stay open until essaimd exits. */
export interface SandboxNamespaces {
  readonly shifted: number
  /** The namespace for id-mapped mounts. It maps the shifted ids and the host's root. */
  readonly forMounts: number
  readonly unchanged: number
}

let opening: Promise<SandboxNamespaces | { readonly problem: string }> | undefined

/**
 * Creates the shared user namespaces, or returns the reason why the machine does not support them.
 *
 * essaimd calls this at startup, and later calls return the same result. If each call tried again, an attacker could
 * provoke an error, and the fallback would run the program as the host's root.
 *
 * @throws a transient error, such as ENOMEM, which does not prove that support is missing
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

export function asShiftedRoot({ shifted }: SandboxNamespaces): NamespacePrivileges {
  return { kind: 'namespace', namespaceFd: shifted, user: ROOT, onHost: { uid: FIRST_ID, gid: FIRST_ID } }
}

/**
 * Returns the lowest privileges with which a program can modify the files of these owners. Dispose of the result once
 * the program has started.
 *
 * @throws the error of a system call
 */
export async function choosePrivileges(owners: FileOwners): Promise<SandboxPrivileges & Disposable> {
  if (owners.kind === 'stack') return await asRootOf(owners.ids)
  return { ...(await findSharedPrivileges(owners)), [Symbol.dispose]: () => undefined }
}

async function findSharedPrivileges(owners: Exclude<FileOwners, { kind: 'stack' }>): Promise<SandboxPrivileges> {
  if (owners.kind === 'needs-root') return WRITE_FILES
  const namespaces = await openSandboxNamespaces()
  if ('problem' in namespaces) return WRITE_FILES
  if (owners.kind === 'shifted') return asShiftedRoot(namespaces)
  const { user = COPIER } = owners
  return { kind: 'namespace', namespaceFd: namespaces.unchanged, user, onHost: user }
}

/**
 * Returns the privileges of root in a new user namespace with a stack's ids. The stack's own namespace is not reused,
 * so that the program has no capabilities over the stack's containers.
 */
async function asRootOf({ uids, gids }: IdRanges): Promise<NamespacePrivileges & Disposable> {
  const namespaceFd = await createUserNamespace({ uids: [formatRange(uids)], gids: [formatRange(gids)] })
  const onHost = { uid: uids.first, gid: gids.first }
  return { kind: 'namespace', namespaceFd, user: ROOT, onHost, [Symbol.dispose]: () => closeSync(namespaceFd) }
}
