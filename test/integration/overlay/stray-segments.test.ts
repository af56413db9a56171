/**
 * Sends TCP segments that do not belong into open connections. A connection without NAT shows that TCP ignores them.
 */
import assert from 'node:assert/strict'
import { on, once } from 'node:events'
import { createServer, Socket } from 'node:net'
import { after, test } from 'node:test'
import { addressBytes } from '../../../src/overlay/linux/addresses.ts'
import { IPPROTO_TCP } from '../../../src/overlay/linux/conntrack.ts'
import { AF_INET, check, SOCK_RAW } from '../../../src/overlay/linux/libc.ts'
import { Namespaces } from '../../../src/overlay/linux/namespaces.ts'
import { connectSocket, createTcpSocket, openBoundSocket, socketAddress } from '../../../src/overlay/linux/sockets.ts'
import { libc } from '../../../src/shared/base/libc.ts'
import { OVERLAY_SOURCE } from '../../../src/shared/networks/overlay-source.ts'
import { checksum, words } from './frames.ts'
import { sandboxRequest, sh } from './hosts.ts'
import { NODE, started, VIP } from './one-node.ts'

const OUTSIDE = '198.18.0.10'
const FLAGS = { ACK: 0x10, 'FIN ACK': 0x11, 'SYN ACK': 0x12, 'SYN FIN': 0x03, RST: 0x04, none: 0 }
const FAR = 1 << 28
const TCP_REPAIR = 19
const TCP_REPAIR_QUEUE = 20
const TCP_QUEUE_SEQ = 21

interface Stray {
  readonly sender: 'client' | 'server'
  readonly flags: string
  /** Distances from the correct numbers. */
  readonly sequence: number
  readonly acknowledgement: number
}

const STRAYS = (['client', 'server'] as const).flatMap((sender): Stray[] => [
  ...Object.keys(FLAGS).flatMap((flags) =>
    [FAR, -FAR].map((sequence) => ({ sender, flags, sequence, acknowledgement: 0 })),
  ),
  ...[FAR, -FAR].map((acknowledgement) => ({ sender, flags: 'ACK', sequence: 0, acknowledgement })),
])

/** The namespaces of both ends, and what the client calls. The server listens on port 80. */
interface Path {
  readonly client: string
  readonly server: string
  readonly address: string
  readonly port: number
  readonly source?: string
}

const spaces = new Namespaces()
after(() => spaces.close())

/** Returns the next sequence number of each end, from the client's socket (`TCP_REPAIR` in linux/tcp.h). */
function readSequences(fd: number): Record<Stray['sender'], number> {
  const int = (value: number): Buffer => Buffer.from(Int32Array.of(value).buffer)
  const set = (name: number, value: number) => check(libc.setsockopt(fd, IPPROTO_TCP, name, int(value), 4), 'repair')
  const read = (queue: number): number => {
    const value = int(0)
    set(TCP_REPAIR_QUEUE, queue)
    check(libc.getsockopt(fd, IPPROTO_TCP, TCP_QUEUE_SEQ, value, int(4)), 'read a sequence number')
    return value.readUInt32LE()
  }
  set(TCP_REPAIR, 1)
  const sequences = { server: read(1), client: read(2) }
  set(TCP_REPAIR, -1)
  return sequences
}

function bind(fd: number, address: string): void {
  const name = socketAddress(address, 0)
  check(libc.bind(fd, name, name.length), 'bind')
}

/** Sends a segment with the addresses of a socket, in the current namespace. */
function sendStray(socket: Socket, stray: Stray, sequences: Record<Stray['sender'], number>): void {
  const { localAddress = '', localPort = 0, remoteAddress = '', remotePort = 0 } = socket
  const flags = FLAGS[stray.flags as keyof typeof FLAGS]
  const segment = Buffer.concat([
    words(localPort, remotePort, 0, 0, 0, 0, 0x5000 | flags, 500, 0, 0),
    Buffer.from('!!'),
  ])
  const receiver = stray.sender === 'client' ? 'server' : 'client'
  segment.writeUInt32BE((sequences[stray.sender] + stray.sequence) >>> 0, 4)
  segment.writeUInt32BE((sequences[receiver] + stray.acknowledgement) >>> 0, 8)
  const pseudoHeader = [addressBytes(localAddress), addressBytes(remoteAddress), words(IPPROTO_TCP, segment.length)]
  segment.writeUInt16BE(checksum(Buffer.concat([...pseudoHeader, segment])), 16)
  const fd = check(libc.socket(AF_INET, SOCK_RAW, IPPROTO_TCP), 'open a raw socket')
  bind(fd, localAddress)
  const target = socketAddress(remoteAddress, 0)
  // This fails if the sender's own rules drop the segment.
  libc.sendto(fd, segment, segment.length, 0, target, target.length)
  libc.close(fd)
}

/** Returns whether a byte passes in each direction. */
async function isAlive(client: Socket, server: Socket): Promise<boolean> {
  const signal = AbortSignal.timeout(10_000)
  const arrivals = Promise.all([client, server].map((end) => once(end, 'data', { signal })))
  for (const end of [client, server]) end.write('?')
  return arrivals.then(
    (received) => received.join() === '?,?',
    () => false,
  )
}

/** Opens a connection for each stray segment, and leaves it open. Returns the segments that have ended theirs. */
async function findFatal(path: Path, strays: readonly Stray[], open: DisposableStack): Promise<readonly string[]> {
  const listener = createServer().listen({
    fd: spaces.within(path.server, () => openBoundSocket('tcp', '0.0.0.0', 80)).fd,
  })
  const accepted = on(listener, 'connection')
  const fatal: string[] = []
  for (const stray of strays) {
    const fd = spaces.within(path.client, () => createTcpSocket(path.address))
    if (path.source !== undefined) bind(fd, path.source)
    assert.notEqual(connectSocket(fd, path.address, path.port), 'failed')
    const [server] = (await accepted.next()).value as [Socket]
    const ends = { server, client: new Socket({ fd }) }
    for (const end of Object.values(ends)) {
      end.on('error', () => end.destroy())
      open.defer(() => end.destroy())
    }
    assert.ok(await isAlive(ends.client, server))
    spaces.within(path[stray.sender], () => sendStray(ends[stray.sender], stray, readSequences(fd)))
    if (!(await isAlive(ends.client, server))) fatal.push(JSON.stringify(stray))
  }
  listener.close()
  return fatal
}

test('moby 40374: a segment that TCP ignores ends no connection', async (t) => {
  const { lab, host, web, client, server } = await started(t, NODE)
  await server.end()
  const ports = [{ protocol: 'tcp', containerPort: 80, hostAddress: '', hostPort: 8081 }] as const
  const bridged = (await host.plane.createSandbox(sandboxRequest('bridged', ['bridge'], { ports }))).netnsPath
  const paths: Record<string, Path> = {
    'without NAT': { client: lab.outside, server: lab.outside, address: OUTSIDE, port: 80 },
    'through the mesh': { client: lab.outside, server: web, address: NODE, port: 8080 },
    'from a task through the mesh': { client, server: web, address: NODE, port: 8080 },
    'from the node through the mesh': { client: host.netns, server: web, address: '127.0.0.1', port: 8080 },
    'from the HTTP proxy': {
      client: host.netns,
      server: web,
      address: '10.255.0.11',
      port: 80,
      source: OVERLAY_SOURCE,
    },
    'through a virtual IP': { client, server: web, address: VIP, port: 80 },
    'from a task to the outside': { client, server: lab.outside, address: OUTSIDE, port: 80 },
    'from a container to the outside': { client: bridged, server: lab.outside, address: OUTSIDE, port: 80 },
    'through the port of a container': { client: lab.outside, server: bridged, address: NODE, port: 8081 },
  }
  const countEstablished = (netns: string): number =>
    sh(`nsenter --net=${netns} conntrack -L -p tcp --state ESTABLISHED`).split('\n').length - 1
  for (const [name, path] of Object.entries(paths)) {
    await t.test(name, async () => {
      using open = new DisposableStack()
      assert.deepEqual(await findFatal(path, STRAYS, open), [])
      // In any other state, NAT would soon forget a connection that is idle.
      const translator = path.address === VIP ? client : host.netns
      if (path.client !== path.server) assert.ok(countEstablished(translator) >= STRAYS.length)

      const resets = (['client', 'server'] as const).map((sender) => ({
        sender,
        flags: 'RST',
        sequence: 0,
        acknowledgement: 0,
      }))
      assert.equal((await findFatal(path, resets, open)).length, 2, 'a correct reset ends its connection')
    })
  }
})
