/** An upstream name server. It knows three names, returns NXDOMAIN for all others, and prints each query. */
import { createSocket } from 'node:dgram'
import { createServer } from 'node:net'
import { decode, encode, type Answer } from 'dns-packet'

/** Too many for a datagram of 512 bytes. */
const MANY = 60

function respond(message: Buffer, transport: 'udp' | 'tcp'): Buffer {
  const query = decode(message)
  const name = query.questions?.[0]?.name ?? ''
  process.stdout.write(`${transport} ${name}\n`)
  const a = (data: string): Answer => ({ type: 'A', name, ttl: 60, data })
  const known: Answer[] =
    name === 'www.example.com'
      ? [a('203.0.113.5')]
      : ['big.example.com', 'oversized.example.com'].includes(name)
        ? Array.from({ length: MANY }, (_, index) => a(`203.0.113.${index + 1}`))
        : []
  const truncated = transport === 'udp' && name === 'big.example.com'
  const flags = (known.length === 0 ? 3 : 0) | (truncated ? 1 << 9 : 0) | (1 << 7)
  return encode({
    type: 'response',
    id: query.id ?? 0,
    flags,
    questions: query.questions ?? [],
    answers: truncated ? [] : known,
  })
}

const udp = createSocket('udp4')
udp.on('message', (message, peer) => udp.send(respond(message, 'udp'), peer.port, peer.address))
const tcp = createServer((socket) => {
  socket.on('error', () => socket.destroy())
  socket.on('data', (data: Buffer) => {
    const reply = respond(data.subarray(2), 'tcp')
    const length = Buffer.alloc(2)
    length.writeUInt16BE(reply.length)
    socket.write(Buffer.concat([length, reply]))
  })
})
tcp.listen(53, '0.0.0.0', () => udp.bind(53, '0.0.0.0', () => process.stdout.write('ready\n')))
