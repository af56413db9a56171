/**
 * Counts the sockets on which other containers can reach a container, without connecting to them. Source: proc_net(5).
 */
import { open } from 'node:fs/promises'
import { posix } from 'node:path'
import { MountType, type Mount } from '../../../proto/gen/objects.ts'
import { systemErrorCode } from '../../shared/base/errors.ts'
import { listTcpListeners } from '../../shared/base/tcp-listeners.ts'

/** A line of /proc/net/unix with the flag of listeners, and a path. */
const UNIX_LISTENER = /^\w+: \w+ \w+ 00010000 \w+ \w+ +\d+ (\/.*)$/
/** A container decides how many sockets it has. The rest of a longer table is ignored. */
const MAX_TABLE_BYTES = 2 ** 20

/**
 * Returns the number of TCP ports and Unix sockets; 0 if the process has exited.
 *
 * @param mounts of the container. A Unix socket outside its volumes and host directories is private
 * @throws the system's error if /proc cannot be read
 */
export async function countReachableSockets(pid: number, mounts: readonly Mount[]): Promise<number> {
  const ports = (await listTcpListeners(pid)).filter(({ isLoopback }) => !isLoopback).map(({ port }) => port)
  const shared = mounts.filter(({ type, readOnly }) => !readOnly && type !== MountType.TMPFS)
  const paths = shared.length === 0 ? [] : await listUnixListeners(pid)
  const prefixes = shared.map(({ target }) => normalise(posix.join(target, '/')))
  const sharedPaths = paths.filter((path) => prefixes.some((prefix) => normalise(path).startsWith(prefix)))
  return new Set([...ports, ...sharedPaths]).size
}

/** In nearly all images, /var/run is a link to /run. */
const normalise = (path: string): string => path.replace(/^\/var\/run\//, '/run/')

async function listUnixListeners(pid: number): Promise<readonly string[]> {
  const paths: string[] = []
  try {
    await using file = await open(`/proc/${pid}/net/unix`)
    for await (const line of file.readLines({ autoClose: false, end: MAX_TABLE_BYTES })) {
      const path = UNIX_LISTENER.exec(line)?.[1]
      if (path !== undefined) paths.push(path)
    }
  } catch (error) {
    if (!['ENOENT', 'ESRCH', 'EINVAL'].includes(systemErrorCode(error) ?? '')) throw error
  }
  return paths
}
