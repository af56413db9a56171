/** Offers the client's SSH agent to one RUN instruction, as a Unix socket. The keys stay with the client. */
import { once } from 'node:events'
import { chmodSync, chownSync, closeSync, mkdtempSync, openSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import type { RunMount } from '../runtime/dockerfile/index.ts'
import { OPEN_FOLDER } from '../runtime/tree/index.ts'
import type { SshAgent } from './contract.ts'

/** Further connections are closed at once. Each running ssh needs one. */
const MAX_CONNECTIONS = 64

/** Listens on a new socket below `scratch`. `close` also ends all connections. */
export async function serveAgent(
  agent: SshAgent,
  scratch: string,
  { uid, gid, mode }: RunMount,
): Promise<{ readonly path: string; readonly close: () => void }> {
  const folder = mkdtempSync(join(scratch, 'ssh-'))
  const folderFd = openSync(folder, OPEN_FOLDER)
  const open = new Set<() => void>()
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    const gone = new AbortController()
    const end = (): void => {
      open.delete(end)
      gone.abort()
      socket.destroy()
    }
    open.add(end)
    socket.on('error', end).once('close', end)
    agent(socket, gone.signal).catch(end)
  })
  server.maxConnections = MAX_CONNECTIONS
  // A connection that cannot be accepted is an error of the command, which sees it.
  server.on('error', () => undefined)
  const close = (): void => {
    server.close(() => closeSync(folderFd))
    for (const end of open) end()
  }
  try {
    // The address of a socket has at most 107 bytes, and the path of the data root may be longer.
    await once(server.listen(`/proc/self/fd/${folderFd}/agent`), 'listening')
    const path = join(folder, 'agent')
    chownSync(path, uid, gid)
    chmodSync(path, mode)
    return { path, close }
  } catch (error) {
    close()
    throw error
  }
}
