/** Distinguishes data directories from system directories on a host, and finds who can access them. Pure. */
import type { ContainerSummary } from '../../../shared/api-types/containers.ts'
import type { DataItem } from '../model.ts'

/** Directory trees that are specific to each machine. Monitoring agents mount these. */
const SYSTEM_TREES = [
  ...['/proc', '/sys', '/dev', '/run', '/var/run', '/var/lib/docker', '/boot'],
  ...['/bin', '/sbin', '/lib', '/lib64', '/usr/bin', '/usr/sbin', '/usr/lib', '/usr/share/zoneinfo'],
]
/** These belong to the machine too, but a path below them may be an application's. */
const SYSTEM_PATHS = [
  ...['/', '/etc', '/usr', '/var', '/var/log', '/var/lib', '/tmp', '/etc/localtime', '/etc/timezone', '/etc/hosts'],
  ...['/etc/hostname', '/etc/passwd', '/etc/group', '/etc/machine-id', '/etc/os-release', '/etc/resolv.conf'],
  '/etc/ssl/certs',
]

export const withoutEndSlash = (path: string): string => path.replace(/(?<=.)\/+$/, '')

/** Returns whether `path` is `directory`, or lies in it. */
export const isIn = (path: string, directory: string): boolean => `${path}/`.startsWith(`${directory}/`)

export function isSystemPath(written: string): boolean {
  const path = withoutEndSlash(written)
  if (path.startsWith('/var/lib/docker/volumes/')) return false
  return SYSTEM_PATHS.includes(path) || SYSTEM_TREES.some((directory) => isIn(path, directory))
}

/**
 * Returns whether a task that mounts `path` reaches files of the directory. Agents that mount the system do not count.
 */
export function reaches(path: string, directory: string): boolean {
  if (isIn(path, directory)) return true
  return path.startsWith('/') && !isSystemPath(path) && isIn(directory, withoutEndSlash(path))
}

export function writesTo({ Mounts }: ContainerSummary, { kind, source }: DataItem): boolean {
  return Mounts.some(({ Name, Source, RW }) => RW && (kind === 'volume' ? Name === source : reaches(Source, source)))
}
