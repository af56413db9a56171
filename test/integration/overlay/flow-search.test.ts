/** A search in a large connection table finds exactly the wanted flows, and the kernel does not list the others. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test, type TestContext } from 'node:test'
import { flowsTo, IPPROTO_TCP, IPPROTO_UDP, udpFlowsTo, type Flow } from '../../../src/overlay/linux/conntrack.ts'
import { Namespaces } from '../../../src/overlay/linux/namespaces.ts'
import { NETLINK_NETFILTER, NetlinkSocket, type MessageWriter } from '../../../src/overlay/linux/netlink.ts'
import { trackFlow, type TrackedFlow } from '../../kit/tracked-flows.ts'

/** Enough to make three filtered listings cheaper than a whole one. */
const BYSTANDERS = 40_000

const VIP = '10.0.1.2'
const FIRST = '10.0.1.11'
const SECOND = '10.0.1.12'
const IPV6 = 'fd00::11'
const CLIENT = '192.0.2.1'

/** The client's port identifies each flow. */
const FLOWS: readonly TrackedFlow[] = [
  { protocol: IPPROTO_TCP, client: [CLIENT, 1], called: [VIP, 514], server: [FIRST, 80] },
  { protocol: IPPROTO_UDP, client: [CLIENT, 2], called: [VIP, 514], server: [FIRST, 80], zone: 7 },
  { protocol: IPPROTO_TCP, client: [CLIENT, 3], called: [VIP, 80], server: [FIRST, 80], isClosed: true },
  { protocol: IPPROTO_UDP, client: [CLIENT, 4], called: [VIP, 53], server: [SECOND, 514] },
  { protocol: IPPROTO_TCP, client: [FIRST, 5], called: [SECOND, 80], server: ['10.0.1.13', 80] },
  { protocol: IPPROTO_UDP, client: ['fd00::1', 6], called: ['fd00::2', 514], server: [IPV6, 80] },
  { protocol: IPPROTO_UDP, client: ['fd00::1', 7], called: ['fd00::2', 123], server: ['fd00::12', 80] },
]

/** Positions in a request, whose first attribute is the filter. */
const FILTER = { type: 22, flags: 28 }

/** Each function changes a filter so that this kernel treats it as the named one would. */
const KERNELS = {
  'this kernel': () => undefined,
  'a kernel that ignores filters': (request: Buffer) => request.writeUInt16LE(0x3f_00, FILTER.type),
  'a kernel that refuses filters': (request: Buffer) => request.writeUInt32LE(0x4000_0000, FILTER.flags),
}

class CountingSocket extends NetlinkSocket {
  listed = 0
  alterFilter: (request: Buffer) => unknown = () => undefined

  override query(message: MessageWriter, action: string, visit: (type: number, payload: Buffer) => void): void {
    if (message.length > FILTER.flags) this.alterFilter(message.written)
    super.query(message, action, (type, payload) => {
      this.listed += 1
      visit(type, payload)
    })
  }
}

const spaces = new Namespaces()
const directory = mkdtempSync(join(tmpdir(), 'ess-flows-'))
const netns = join(directory, 'netns')

before(() => {
  spaces.create(netns)
  const socket = spaces.netfilter(netns)
  for (const flow of FLOWS) trackFlow(socket, flow)
  for (let port = 1_000; port < 1_000 + BYSTANDERS; port += 1)
    trackFlow(socket, { protocol: IPPROTO_TCP, client: [CLIENT, port], called: [VIP, 80], server: ['10.0.1.99', 80] })
})
after(() => {
  spaces.remove(netns)
  spaces.close()
  rmSync(directory, { recursive: true })
})

function openSocket(t: TestContext): CountingSocket {
  const socket = spaces.within(netns, () => new CountingSocket(NETLINK_NETFILTER))
  t.after(() => socket.close())
  return socket
}

const toClientPorts = (flows: readonly Flow[]): readonly number[] =>
  flows.map(({ original }) => original.sourcePort).toSorted((left, right) => left - right)

const byServer =
  (...addresses: readonly string[]) =>
  (socket: NetlinkSocket) =>
    flowsTo(socket, new Set(addresses))
const byUdpPort =
  (...ports: Parameters<typeof udpFlowsTo>[1]) =>
  (socket: NetlinkSocket) =>
    udpFlowsTo(socket, ports)

const SEARCHES = [
  ['one address', byServer(FIRST), [1, 2]],
  ['an IPv6 address', byServer(IPV6), [6]],
  ['addresses of both families', byServer(FIRST, SECOND, IPV6), [1, 2, 4, 6]],
  ['one UDP port', byUdpPort({ family: 4, port: 514 }, { family: 6, port: 514 }), [2, 6]],
  ['several UDP ports', byUdpPort({ family: 4, port: 53 }, { family: 4, port: 54 }), [4]],
] as const

for (const [kernel, alterFilter] of Object.entries(KERNELS)) {
  for (const [name, search, expected] of SEARCHES) {
    test(`${kernel} finds the open flows to ${name}`, (t) => {
      const socket = openSocket(t)
      socket.alterFilter = alterFilter
      assert.deepEqual(toClientPorts(search(socket)), expected)
      const wholeListings = Math.floor(socket.listed / BYSTANDERS)
      assert.ok(wholeListings <= (kernel === 'this kernel' ? 0 : 1), `${socket.listed} flows were listed`)
    })
  }
}

test('a search for 100 addresses walks through the table once', (t) => {
  const socket = openSocket(t)
  let filteredListings = 0
  socket.alterFilter = () => (filteredListings += 1)
  const others = Array.from({ length: 98 }, (_, index) => `10.0.2.${index}`)
  assert.deepEqual(toClientPorts(flowsTo(socket, new Set([FIRST, IPV6, ...others]))), [1, 2, 6])
  assert.equal(filteredListings, 0)
  assert.equal(Math.floor(socket.listed / BYSTANDERS), 1)
})
