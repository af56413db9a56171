/** Describes a sandbox. */
import { OWN_USERS } from '../../shared/base/own-users.ts'
import type { Owner } from '../tree/index.ts'

/** The host's user 0 with only these capabilities. It is for files that no user namespace can handle without loss. */
export interface FileRights {
  readonly kind: 'files'
  readonly capabilities: readonly string[]
}

/**
 * Rights on the files whose owners exist in a user namespace. The program has no capability on the host, so it cannot
 * create devices.
 */
export interface NamespaceRights {
  readonly kind: 'namespace'
  readonly namespaceFd: number
  /** The program's ids in the namespace, and on the host. */
  readonly user: Owner
  readonly onHost: Owner
  /** A mount with such owners, and its path in the sandbox. See `ownDirectory`. */
  readonly directory?: { readonly fd: number; readonly target: string }
}

export type Rights =
  /** A user without capabilities. Its sandbox has /proc and a minimal /dev. */
  { readonly kind: 'user'; readonly id: number } | NamespaceRights | FileRights

export const asUser = (name: keyof typeof OWN_USERS): Rights => ({ kind: 'user', id: OWN_USERS[name] })

/** Lets a program read every file. CAP_DAC_READ_SEARCH is not used, because it opens files by handle, anywhere. */
export const READ_FILES: FileRights = { kind: 'files', capabilities: ['dac_override'] }
/** Lets a program create every kind of file, with any owner, mode and file capability. */
export const WRITE_FILES: FileRights = {
  kind: 'files',
  capabilities: ['dac_override', 'chown', 'fowner', 'fsetid', 'mknod', 'setfcap'],
}

/** The program still cannot mount. But an attacker who takes it over commands the whole file system with ioctl(2). */
export const withSysAdmin = ({ capabilities }: FileRights): FileRights => ({
  kind: 'files',
  capabilities: [...capabilities, 'sys_admin'],
})

export interface SandboxMount {
  readonly source: string
  readonly target: string
  readonly writable?: boolean
}

export interface SandboxSpec {
  /** The program and its arguments. */
  readonly command: readonly string[]
  readonly rights: Rights
  readonly mounts?: readonly SandboxMount[]
  /** The contents of further files, by path. They stay in memory, and the program may read and run them. */
  readonly files?: Readonly<Record<string, string>>
  /** Unlike the arguments, other users of the host cannot read it. */
  readonly env?: NodeJS.ProcessEnv
  readonly workingDirectory?: string
  /** Gives the program the host's network, name servers and certificate authorities. */
  readonly network?: boolean
  /** Gives a program with `FileRights` a read-only /proc. It becomes process 1, and should start no others. */
  readonly proc?: boolean
  /** For each process. */
  readonly maxMemoryBytes?: number
  readonly maxFileBytes?: number | undefined
}
