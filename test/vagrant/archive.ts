/** Lets a test reach Debian's archive, although it runs in a network namespace without a way out. */
import { once } from 'node:events'
import { connect, createServer, type AddressInfo } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'

/**
 * Starts an HTTP proxy for the archive on all addresses, and returns its port. It forwards to the socket that
 * scripts/test-vagrant.sh has created in `directory`.
 */
export async function startArchiveProxy(directory: string): Promise<number> {
  const server = createServer((client) => {
    // apt reports a broken connection itself.
    pipeline(client, connect(join(directory, 'archive.sock')), client, () => undefined)
  })
  await once(server.listen(0, '0.0.0.0').unref(), 'listening')
  return (server.address() as AddressInfo).port
}
