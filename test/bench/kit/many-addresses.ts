/** A TCP proxy on loopback that gives each connection another source address, to simulate many machines. */
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { randomInt } from 'node:crypto'

/** Returns a random address in 127.0.0.0/8. A rare duplicate does not matter. */
const ownAddress = (): string => `127.${randomInt(1, 255)}.${randomInt(1, 255)}.${randomInt(1, 255)}`

/** Starts the proxy, and returns its `host:port`. It runs until the process exits. */
export async function fromManyAddresses(target: string): Promise<string> {
  const [host = '', port = ''] = target.split(':')
  const server = createServer((near) => {
    const far = connect({ host, port: Number(port), localAddress: ownAddress() })
    join(near, far)
    join(far, near)
  }).listen(0, host)
  server.unref()
  await once(server, 'listening')
  const address = server.address()
  return `${host}:${typeof address === 'object' && address !== null ? address.port : 0}`
}

function join(from: Socket, to: Socket): void {
  from.pipe(to)
  from.on('error', () => to.destroy())
}
