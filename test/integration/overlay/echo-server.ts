/**
 * Answers `<name> <client address>` over TCP and UDP on one port; a TCP connection stays open until the client ends it.
 * Each datagram is reported on standard output with its source.
 */
import { createSocket } from 'node:dgram'
import { createServer } from 'node:net'

const [name = '', port = '80'] = process.argv.slice(2)
const server = createServer((socket) => {
  socket.on('error', () => socket.destroy())
  const client = (socket.remoteAddress ?? '').replace('::ffff:', '')
  socket.on('data', () => socket.write(`${name} ${client}\n`))
})
const udp = createSocket('udp4')
udp.on('message', (_, peer) => {
  process.stdout.write(`${peer.address}\n`)
  udp.send(`${name} ${peer.address}\n`, peer.port, peer.address)
})
// Listens on IPv4 and, if available, on IPv6.
server.listen(Number(port), () => udp.bind(Number(port), '0.0.0.0', () => process.stdout.write('ready\n')))
