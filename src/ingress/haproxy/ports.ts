/** Finds out who has a TCP port. */
import { readdir, readFile, readlink } from 'node:fs/promises'
import { createServer } from 'node:net'

export function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy())
    server.on('error', () => resolve(false)).listen(port, () => server.close(() => resolve(true)))
  })
}

/** The state LISTEN in /proc/net/tcp. */
const LISTENING = '0A'

/** Returns whether the process has a listening IPv4 socket on the port. Source: proc(5). */
export async function listensOn(pid: number, port: number): Promise<boolean> {
  const rows = (await readFile('/proc/net/tcp', 'utf8')).split('\n').map((line) => line.trim().split(/\s+/))
  const sockets = rows.flatMap(([, local = '', , state, , , , , , inode]) =>
    state === LISTENING && parseInt(local.slice(-4), 16) === port ? `socket:[${inode}]` : [],
  )
  // The process may end, or close a file, at any moment.
  for (const fd of await readdir(`/proc/${pid}/fd`).catch(() => []))
    if (sockets.includes(await readlink(`/proc/${pid}/fd/${fd}`).catch(() => ''))) return true
  return false
}
