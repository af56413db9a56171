/** Mounts local volumes that have driver options (`type`, `o`, `device`). */
import { lookup } from 'node:dns/promises'
import { failedPrecondition, messageOf, systemErrorCode } from '../../base/errors.ts'
import {
  MNT_DETACH,
  MS_BIND,
  MS_PROPAGATION,
  MS_REC,
  MS_REMOUNT,
  MS_SLAVE,
  mount,
  unmount,
} from '../snapshot/linux/syscalls.ts'
import { planVolumeMount, withServerAddress } from './mount-options.ts'

/** @throws failed-precondition `volume-mount-failed` */
export async function mountDevice(options: Readonly<Record<string, string>>, path: string): Promise<void> {
  const plan = planVolumeMount(options)
  if (plan === undefined) return
  let isMounted = false
  try {
    const data =
      plan.serverName === undefined ? plan.data : withServerAddress(plan.data, (await lookup(plan.serverName)).address)
    mount(plan.device, path, plan.type, plan.isBind ? plan.flags | MS_REC : plan.flags, plan.isBind ? '' : data)
    isMounted = true
    // Without this, unmounting the volume would also unmount the host's mounts inside it, because systemd makes
    // mounts shared.
    if (plan.isBind) mount('', path, '', MS_REC | (plan.flags & MS_PROPAGATION || MS_SLAVE), '')
    // The flags of a bind mount need a second call.
    if (plan.isBind && (plan.flags & ~(MS_BIND | MS_REC | MS_PROPAGATION)) !== 0)
      mount('', path, '', plan.flags | MS_REMOUNT, '')
  } catch (error) {
    // Undo the mount. Otherwise the next container would use it, although it lacks some of the requested flags.
    if (isMounted) unmount(path, MNT_DETACH)
    throw failedPrecondition(
      'volume-mount-failed',
      `error while mounting volume '${path}': failed to mount local volume: mount ${plan.device}:${path}, flags: 0x${plan.flags.toString(16)}${plan.data === '' ? '' : `, data: ${plan.data}`}: ${reason(error)}`,
      { cause: error },
    )
  }
}

const REASONS: Readonly<Record<string, string>> = {
  ENOENT: 'no such file or directory',
  EACCES: 'permission denied',
  EPERM: 'operation not permitted',
  ENODEV: 'no such device',
  EINVAL: 'invalid argument',
  ECONNREFUSED: 'connection refused',
  ETIMEDOUT: 'connection timed out',
  ENOTBLK: 'block device required',
  ENOTDIR: 'not a directory',
}

function reason(error: unknown): string {
  return REASONS[systemErrorCode(error) ?? ''] ?? messageOf(error)
}
