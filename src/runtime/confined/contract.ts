/** Describes a sandbox. */
import { OWN_USERS } from '../../shared/base/own-users.ts'
import type { Owner } from '../tree/index.ts'

/**
 * Runs the program as the host's root, with only these capabilities. Use this only for files that a program in a user
 * namespace cannot read or write without loss.
 */
export interface FilePrivileges {
  readonly kind: 'files'
  readonly capabilities: readonly string[]
}

/**
 * Runs the program in a user namespace, with privileges over the files whose owners are mapped there. The program has
 * no capabilities on the host, so it cannot create device files.
 */
export interface NamespacePrivileges {
  readonly kind: 'namespace'
  readonly namespaceFd: number
  /** The program's uid and gid inside the namespace. `onHost` has the corresponding ids on the host. */
  readonly user: Owner
  readonly onHost: Owner
  /** A mount whose file owners are mapped into the namespace, and its path in the sandbox. See `ownDirectory`. */
  readonly directory?: { readonly fd: number; readonly target: string }
}

export type SandboxPrivileges =
  /** A user without capabilities. Its sandbox has /proc and a minimal /dev. */
  { readonly kind: 'user'; readonly id: number } | NamespacePrivileges | FilePrivileges

export const asUser = (name: keyof typeof OWN_USERS): SandboxPrivileges => ({ kind: 'user', id: OWN_USERS[name] })

/**
 * Lets a program read every file in its sandbox. CAP_DAC_READ_SEARCH is avoided, because it also allows opening files
 * outside the sandbox by handle.
 */
export const READ_FILES: FilePrivileges = { kind: 'files', capabilities: ['dac_override'] }
/** Lets a program create every kind of file, with any owner, mode and file capability. */
export const WRITE_FILES: FilePrivileges = {
  kind: 'files',
  capabilities: ['dac_override', 'chown', 'fowner', 'fsetid', 'mknod', 'setfcap'],
}

/**
 * Adds CAP_SYS_ADMIN. The seccomp filter still blocks mounts, but an attacker who compromises the program can control
 * the whole file system through ioctl(2).
 */
export const withSysAdmin = ({ capabilities }: FilePrivileges): FilePrivileges => ({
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
  readonly privileges: SandboxPrivileges
  readonly mounts?: readonly SandboxMount[]
  /**
   * The contents of additional files, by path. The files exist only in memory. The program can read and execute them.
   */
  readonly files?: Readonly<Record<string, string>>
  /**
   * The program's environment. Use it for secrets: other users of the host can read arguments, but not the environment.
   */
  readonly env?: NodeJS.ProcessEnv
  readonly workingDirectory?: string
  /** Gives the program the host's network, name servers and certificate authorities. */
  readonly network?: boolean
  /**
   * Mounts a read-only /proc for a program that runs as the host's root. The program then runs as PID 1, so its
   * children are killed when it exits.
   */
  readonly proc?: boolean
  /** Each process may use the memory that the node can spare at the start, within these bounds. See memory.ts. */
  readonly minMemoryBytes?: number
  readonly maxMemoryBytes?: number
  readonly maxFileBytes?: number | undefined
}
