/** Turns the description of a sandbox into a command line. Each program in it replaces itself with the next one. */
import { closeSync, readFileSync, writeSync } from 'node:fs'
import { dirname } from 'node:path'
import { formatCoreLimit } from '../../shared/base/core-dumps.ts'
import { unlessErrno } from '../../shared/base/errors.ts'
import { libc, systemError } from '../../shared/base/libc.ts'
import { readHardLimit } from '../../shared/base/own-limits.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import type { Owner } from '../tree/index.ts'
import { WRITE_FILES, type SandboxSpec, type SandboxMount } from './contract.ts'
import { listNetworkMounts, listSystemOptions, SYSTEM_PATH } from './host-files.ts'
import { createFilter } from './seccomp.ts'

const APPARMOR_PROFILES = '/sys/kernel/security/apparmor/profiles'
const SECCOMP_SETTINGS = '/proc/sys/kernel/seccomp'
const MFD_CLOEXEC = 1
/** The descriptors below it belong to the caller. */
const FIRST_OWN_FD = 4

/** For the processes and threads of all jobs of one user together. The kernel refuses further ones. */
const MAX_PROCESSES = 4_096

/** Closes the descriptors from `$0` on. LevelDB opens its files so that every child of essaimd inherits them. */
const CLOSE_OTHERS = 'for fd in /proc/self/fd/*; do fd=${fd##*/}; ((fd < $0)) || exec {fd}>&-; done; exec "$@"'
/** If the machine's memory runs out, the kernel kills this program first. */
const YIELD_MEMORY = ['choom', '-n', '1000', '--']

/**
 * What `spawn` needs. Start it `detached`, end it with `killGroup`, and dispose of this after the start.
 *
 * Descriptors 0 to 2 must not be `ignore`: that is the host's /dev/null, whose mode the program could change.
 */
export interface SandboxLaunch extends Disposable {
  readonly program: string
  readonly args: readonly string[]
  readonly env: NodeJS.ProcessEnv
  /** They follow descriptor 3, which the caller may use. */
  readonly descriptors: readonly number[]
}

/** Collects the descriptors for the new process. The methods return their numbers there. */
class Descriptors extends DisposableStack {
  readonly all: number[] = []

  add(fd: number): string {
    this.all.push(fd)
    return String(FIRST_OWN_FD + this.all.length - 1)
  }

  addContent(content: Buffer): string {
    const fd = libc.memfdCreate('sandbox', MFD_CLOEXEC)
    if (fd < 0) throw systemError('memfd_create')
    writeSync(this.adopt(fd, closeSync), content, 0, content.length, 0)
    return this.add(fd)
  }
}

/** @throws the system's error */
export function prepareSandbox(sandbox: SandboxSpec): SandboxLaunch {
  using descriptors = new Descriptors()
  const { options, prefix } = planRights(sandbox, descriptors)
  const command = [
    ...planLimits(sandbox),
    ...bwrapWithoutProfile(),
    ...['--unshare-pid', '--unshare-ipc', '--unshare-uts', '--die-with-parent', '--new-session'],
    ...(sandbox.network === true ? [] : ['--unshare-net']),
    ...planFilter(sandbox, descriptors),
    ...options,
    ...planFiles(sandbox, descriptors),
    // The root is in memory. A program that needs temporary files gets a directory for them from its caller.
    ...['--remount-ro', '/', '--chdir', sandbox.workingDirectory ?? '/', '--'],
    ...prefix,
    ...planInnerLimits(sandbox),
    ...sandbox.command,
  ]
  const opened = descriptors.move()
  return {
    program: 'bash',
    args: ['--norc', '-c', CLOSE_OTHERS, String(FIRST_OWN_FD + descriptors.all.length), ...command],
    env: { PATH: SYSTEM_PATH.join(':'), LC_ALL: 'C', ...sandbox.env },
    descriptors: descriptors.all,
    [Symbol.dispose]: () => opened.dispose(),
  }
}

function planLimits({ rights, maxMemoryBytes }: SandboxSpec): readonly string[] {
  return [
    ...(rights.kind === 'user' ? YIELD_MEMORY : []),
    ...['prlimit', formatCoreLimit()],
    ...(maxMemoryBytes === undefined ? [] : [`--data=${maxMemoryBytes}`]),
  ]
}

/** These would hinder bwrap: it writes the `files`, and counts among root's processes. */
function planInnerLimits({ rights, maxFileBytes }: SandboxSpec): readonly string[] {
  const limits = [
    // The kernel does not apply this limit to the host's user 0.
    ...(rights.kind === 'files' ? [] : [`--nproc=${Math.min(MAX_PROCESSES, readHardLimit('processes'))}`]),
    ...(maxFileBytes === undefined ? [] : [`--fsize=${Math.floor(maxFileBytes)}`]),
  ]
  return limits.length === 0 ? [] : ['prlimit', ...limits, '--']
}

/**
 * Ubuntu's AppArmor profile for bwrap takes all capabilities from its children, so that users gain none in a user
 * namespace. It applies to root too, whose tar could then not give a file its owner.
 */
function bwrapWithoutProfile(): readonly string[] {
  const profiles = unlessErrno(['ENOENT', 'EACCES'], () => readFileSync(APPARMOR_PROFILES, 'utf8')) ?? ''
  return profiles.split('\n').includes('bwrap (enforce)')
    ? ['aa-exec', '--profile=unconfined', '--', 'bwrap']
    : ['bwrap']
}

function planFilter({ rights }: SandboxSpec, descriptors: Descriptors): readonly string[] {
  const { arch } = process
  if ((arch !== 'x64' && arch !== 'arm64') || !pathExists(SECCOMP_SETTINGS)) return []
  return ['--seccomp', descriptors.addContent(createFilter(arch, rights.kind === 'namespace'))]
}

interface RightsPlan {
  /** For bwrap, which needs the host's root to reach the directories. */
  readonly options: readonly string[]
  /** Gives up the host's root in the finished sandbox. */
  readonly prefix: readonly string[]
}

const PROC = ['--proc', '/proc', '--remount-ro', '/proc']

function planRights({ rights, proc }: SandboxSpec, descriptors: Descriptors): RightsPlan {
  switch (rights.kind) {
    case 'user':
      return {
        options: [...keepOnly(['setuid', 'setgid', 'setpcap', 'dac_override']), ...PROC, '--dev', '/dev'],
        prefix: becomeUser({ uid: rights.id, gid: rights.id }, []),
      }
    case 'namespace': {
      const { directory } = rights
      const link = directory ? ['--symlink', `/proc/self/fd/${descriptors.add(directory.fd)}`, directory.target] : []
      const namespace = `/proc/self/fd/${descriptors.add(rights.namespaceFd)}`
      return {
        options: [...keepOnly(['setgid']), ...PROC, ...link],
        prefix: ['nsenter', `--user=${namespace}`, '--', ...becomeUser(rights.user, WRITE_FILES.capabilities)],
      }
    }
    case 'files':
      // Through /dev, or the /proc/1/exe of bwrap's own first process, a link could lead to a file of the host.
      return {
        options: [...keepOnly(rights.capabilities), ...(proc === true ? [...PROC, '--as-pid-1'] : [])],
        prefix: [],
      }
  }
}

/** Returns options of bwrap. */
function keepOnly(capabilities: readonly string[]): readonly string[] {
  return ['--cap-drop', 'ALL', ...capabilities.flatMap((name) => ['--cap-add', `CAP_${name.toUpperCase()}`])]
}

/** Returns a command that changes the user, and keeps only these capabilities. */
function becomeUser({ uid, gid }: Owner, capabilities: readonly string[]): readonly string[] {
  const kept = ['-all', ...capabilities].join(',+')
  const sets = ['--bounding-set', '--inh-caps', '--ambient-caps'].map((set) => `${set}=${kept}`)
  return ['setpriv', `--reuid=${uid}`, `--regid=${gid}`, '--clear-groups', ...sets, '--']
}

/** bubblewrap mounts everything with `nodev` and `nosuid`. */
function planFiles(sandbox: SandboxSpec, descriptors: Descriptors): readonly string[] {
  const { rights, mounts = [], network, env } = sandbox
  // ssh refuses to run as a user without a name.
  const account = rights.kind === 'user' && {
    '/etc/passwd': `essaim:x:${rights.id}:${rights.id}::/nonexistent:/bin/sh\n`,
  }
  const files = Object.entries({ ...account, ...sandbox.files }).flatMap(([path, content]) => [
    ...['--dir', dirname(path)],
    ...['--perms', '0555', '--bind-data', descriptors.addContent(Buffer.from(content)), path],
  ])
  const shown = [...(network === true ? listNetworkMounts(env) : []), ...mounts]
  return [...listSystemOptions(), ...shown.flatMap(toMountOptions), ...files]
}

function toMountOptions({ source, target, writable }: SandboxMount): readonly string[] {
  // Only root could pass through the parent directories that bwrap creates by itself.
  return ['--dir', dirname(target), writable === true ? '--bind' : '--ro-bind', source, target]
}
