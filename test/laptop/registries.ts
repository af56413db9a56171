/** The proxy through which the build of an image reaches Debian's mirror and npm's registry, and nothing else. */
import { once } from 'node:events'
import { connect, createServer, type Server } from 'node:net'
import { join } from 'node:path'

/** base-image.sh names this port. */
const PORT = 3128

/** @param relays the directory with the sockets of scripts/test-laptop.sh */
export async function serveRegistries(relays: string): Promise<Server> {
  const server = createServer((client) => {
    client.on('error', () => client.destroy())
    client.once('data', (head: Buffer) => {
      // npm opens a tunnel. apt's requests name the whole URL, which the mirror understands too.
      const isTunnel = head.toString().startsWith('CONNECT ')
      const registry = connect(join(relays, isTunnel ? 'npm' : 'debian')).on('error', () => client.destroy())
      if (isTunnel) client.write('HTTP/1.1 200 OK\r\n\r\n')
      else registry.write(head)
      client.pipe(registry).pipe(client)
      client.once('close', () => registry.destroy())
    })
  })
  await once(server.listen(PORT), 'listening')
  return server
}
