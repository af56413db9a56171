/**
 * Responds with `<name> <client address>` over TCP and UDP on one port; a TCP connection stays open until the client
 * ends it. Each datagram is reported on standard output with its source. Further arguments are the addresses for UDP,
 * which a server on all addresses may not respond from.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer } from 'node:net'

const [name = '', port = '80', ...addresses] = process.argv.slice(2)
const server = createServer((socket) => {
  socket.on('error', () => socket.destroy())
  const client = (socket.remoteAddress ?? '').replace('::ffff:', '')
  socket.on('data', () => socket.write(`${name} ${client}\n`))
})
// Listens on IPv4 and, if available, on IPv6.
await once(server.listen(Number(port)), 'listening')
for (const address of addresses.length > 0 ? addresses : ['0.0.0.0']) {
  const udp = createSocket(address.includes(':') ? 'udp6' : 'udp4')
  udp.on('message', (_, peer) => {
    process.stdout.write(`${peer.address}\n`)
    udp.send(`${name} ${peer.address}\n`, peer.port, peer.address)
  })
  await once(udp.bind(Number(port), address), 'listening')
}
process.stdout.write('ready\n')
