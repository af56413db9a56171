/** Finds out who has a TCP port. */
import { readdir, readlink } from 'node:fs/promises'
import { createServer } from 'node:net'
import { ignoreErrno } from '../../shared/base/errors.ts'
import { listTcpListeners } from '../../shared/base/tcp-listeners.ts'

export function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy())
    server.on('error', () => resolve(false)).listen(port, () => server.close(() => resolve(true)))
  })
}

/** Returns whether the process has a listening socket on the port. */
export async function listensOn(pid: number, port: number): Promise<boolean> {
  const listeners = (await listTcpListeners(process.pid)).filter((each) => each.port === port)
  const sockets = listeners.map(({ inode }) => `socket:[${inode}]`)
  // The process may exit, or close a file, at any moment.
  for (const fd of (await readdir(`/proc/${pid}/fd`).catch(ignoreErrno('ENOENT', 'ESRCH', 'EACCES'))) ?? [])
    if (
      sockets.includes((await readlink(`/proc/${pid}/fd/${fd}`).catch(ignoreErrno('ENOENT', 'ESRCH', 'EACCES'))) ?? '')
    )
      return true
  return false
}
