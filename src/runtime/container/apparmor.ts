/** Loads the AppArmor profile that confines containers. It has the same name as Docker's. */
import { readFileSync } from 'node:fs'
import { messageOf, throwIfTransient } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { runProgramSync } from '../../shared/base/program.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { DEFAULT_APPARMOR_PROFILE } from '../spec/index.ts'

/** Compiling the profile takes a tenth of a second. */
const LOAD_TIMEOUT_MS = 30_000
const ENABLED = '/sys/module/apparmor/parameters/enabled'
const LOADED = '/sys/kernel/security/apparmor/profiles'
/** The profile below uses the syntax of this ABI version. Later versions give `network` another meaning. */
const ABI = 'abi/3.0'
/** Name of an empty child profile. By it, `isOwnAppArmorProfile` tells our profile from Docker's of the same name. */
const MARK = 'essaim-1'

/** Returns whether the loaded profile is known to refuse AF_ALG and AF_VSOCK. Docker's profile may allow them. */
export function isOwnAppArmorProfile(): boolean {
  return readFileSync(LOADED, 'utf8').includes(`${DEFAULT_APPARMOR_PROFILE}//${MARK} (enforce)`)
}

/**
 * Loads the default profile into the kernel. Does nothing when a profile of this name is loaded already: Docker may
 * have loaded it for its own containers.
 *
 * @returns whether containers can be confined
 */
export function loadAppArmorProfile(logger: Logger): boolean {
  if (!pathExists(LOADED) || !readFileSync(ENABLED, 'utf8').startsWith('Y')) return false
  if (readFileSync(LOADED, 'utf8').includes(`${DEFAULT_APPARMOR_PROFILE} (`)) return true
  try {
    runProgramSync('apparmor_parser', ['--add', '--skip-cache'], {
      input: profileText(pathExists(`/etc/apparmor.d/${ABI}`)),
      env: { PATH: `${process.env['PATH'] ?? ''}:/usr/sbin:/sbin` },
      timeoutMs: LOAD_TIMEOUT_MS,
    })
    return true
  } catch (error) {
    throwIfTransient(error)
    logger.warn(
      { reason: messageOf(error), hint: 'apt-get install apparmor, then restart essaimd' },
      'AppArmor does not confine containers: its profile cannot be loaded',
    )
    return false
  }
}

/**
 * Returns the profile's text. The profile adds protection to capabilities, seccomp and read-only mounts: it denies what
 * only root of the host should do.
 */
function profileText(hasAbi: boolean): string {
  return `${hasAbi ? `abi <${ABI}>,` : ''}
profile ${DEFAULT_APPARMOR_PROFILE} flags=(attach_disconnected,mediate_deleted) {
  capability,
  file,
  network,
  deny network alg,
  deny network vsock,
  umount,
  deny mount,

  # The engine and the runtimes may send signals to containers. Containers may signal and trace each other.
  signal (receive) peer=unconfined,
  signal (receive) peer=crun,
  signal (receive) peer=runc,
  signal (send, receive) peer=${DEFAULT_APPARMOR_PROFILE},
  ptrace (trace, tracedby, read, readby) peer=${DEFAULT_APPARMOR_PROFILE},
  # Under no-new-privileges, crun stacks its own profile on this one, unless it runs from memory.
  signal (send, receive) peer=crun//&${DEFAULT_APPARMOR_PROFILE},
  ptrace (trace, tracedby, read, readby) peer=crun//&${DEFAULT_APPARMOR_PROFILE},

  # In /proc, only the directories of processes are writable.
  deny /proc/* w,
  deny /proc/{acpi,asound,bus,driver,fs,irq,scsi,sys,sysvipc,tty}/** w,
  deny /proc/{kcore,sysrq-trigger} rwklx,

  # In /sys, only cgroups are writable.
  deny /sys/{block,bus,class,dev,devices,firmware,hypervisor,kernel,module,power}/** wklx,
  deny /sys/fs/{[^c],c[^g]}*/** wklx,
  deny /sys/{firmware,devices/virtual/powercap,kernel/security}/** rwklx,

  # Without the ABI, the kernel may ignore the rules for networks.
  ${hasAbi ? `profile ${MARK} {}` : ''}
}
`
}
