import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { describe, it } from 'node:test'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { decode, encode, type DecodedPacket } from 'dns-packet'
import {
  resolveLocally,
  encodeResponse,
  fitResponse,
  parseQuery,
  serverFailure,
} from '../../../src/overlay/dns/response.ts'
import { DnsServer } from '../../../src/overlay/dns/server.ts'
import { Forwarder, toFrame, DnsFrameReader } from '../../../src/overlay/dns/forwarder.ts'
import { NameTable } from '../../../src/overlay/dns/names.ts'
import {
  parseResolvConf,
  resolvConfOfDefaultBridge,
  resolvConfWithResolver,
  upstreamsOf,
} from '../../../src/overlay/dns/resolv-conf.ts'
import { openBoundSocket } from '../../../src/overlay/linux/sockets.ts'
import type { NetworkDefinition } from '../../../src/overlay/contract.ts'
import type { EndpointRecord, Model, SandboxRecord } from '../../../src/overlay/plan/model.ts'
import { ManualClock } from '../../kit/manual-clock.ts'
import { RecordSet } from '../../../src/overlay/plan/record-set.ts'

const network = (id: string, driver: 'bridge' | 'overlay'): NetworkDefinition => ({
  id,
  name: id,
  driver,
  scope: driver === 'overlay' ? 'swarm' : 'local',
  subnets: [],
  internal: false,
  attachable: true,
  ingress: false,
  ipv6: false,
  labels: {},
  options: {},
  createdAtMs: 0,
})

const withIpv6 = (definition: NetworkDefinition, ...subnets: readonly string[]): NetworkDefinition => ({
  ...definition,
  ipv6: true,
  subnets: subnets.map((subnet) => ({ subnet })),
})

const endpoint = (networkId: string, address: string, aliases: readonly string[] = []): EndpointRecord => ({
  networkId,
  endpointId: '',
  interfaceName: 'eth0',
  macAddress: '',
  address,
  prefixLength: 24,
  gateway: '',
  aliases,
  dnsNames: [],
  driver: networkId === 'mesh' ? 'overlay' : 'bridge',
  networkName: networkId,
  internal: false,
  ingress: false,
  hostInterface: '',
  gatewayPriority: 0,
  driverOptions: {},
})

const sandbox = (name: string, ...endpoints: EndpointRecord[]): SandboxRecord => ({
  version: 1,
  containerId: Buffer.from(name).toString('hex').padEnd(64, '0'),
  containerName: name,
  hostname: name,
  taskId: '',
  netnsPath: '/ns',
  dns: { nameservers: [], search: [], options: [] },
  endpoints,
  ports: [],
  resolver: undefined,
  ready: true,
})

const alice = sandbox('alice', endpoint('home', '10.1.0.2', ['api.example.com']))
const bob = sandbox(
  'bob',
  { ...endpoint('home', '10.1.0.3', ['twin']), ipv6: { address: 'fd00:1::beef', prefixLength: 64, gateway: '' } },
  endpoint('mesh', '10.2.0.3'),
)
const carol = sandbox('carol', {
  ...endpoint('home', '10.1.0.4', ['twin']),
  ipv6: { address: 'fd00:1::4', prefixLength: 64, gateway: '' },
})
const dave = sandbox('dave', endpoint('away', '10.3.0.2'))

const model: Model = {
  owner: '',
  defaultBridgeName: 'docker0',
  defaultMtu: 1500,
  pathMtu: 1500,
  networks: [withIpv6(network('home', 'bridge'), '10.1.0.0/24', 'fd00:1::/64'), network('away', 'bridge')],
  sandboxes: [alice, bob, carol, dave],
  neighbourTableSize: 65_536,
  throttled: [],
  unrouted: { ip: ['eth0'], ip6: [] },
  heldMeshPorts: new RecordSet(['protocol', 'publishedPort']),
  dead: new Map(),
  tunnelKeys: { publicKey: '', privateKey: '' },
  encrypts: true,
  cluster: {
    sequence: 1,
    nodeId: 'n1',
    dataPathPort: 4789,
    dataPathAddress: '',
    networks: [withIpv6(network('mesh', 'overlay'), '10.2.0.0/24', 'fd00:2::/64')],
    peers: [],
    services: [
      {
        serviceId: 's',
        networkId: 'mesh',
        name: 'web',
        aliases: ['www'],
        virtualAddress: '10.2.0.200',
        mode: 'vip',
        ports: [],
      },
    ],
    endpoints: [
      {
        taskId: 't1',
        networkId: 'mesh',
        serviceId: 's',
        nodeId: 'n2',
        address: '10.2.0.7/24',
        name: 'web.1.t1',
        aliases: [],
        serving: true,
      },
      {
        taskId: 't2',
        networkId: 'mesh',
        serviceId: 's',
        nodeId: 'n2',
        address: '10.2.0.8/24',
        name: 'web.2.t2',
        aliases: [],
        serving: false,
      },
    ],
  },
}
const table = new NameTable(model)

function ask(who: SandboxRecord, name: string, type: 'A' | 'AAAA' | 'PTR' = 'A', turn = 0): string {
  const query = decode(encode({ type: 'query', id: 7, flags: 256, questions: [{ type, name }] }))
  const response = resolveLocally(query, table, who, { next: () => turn })
  if (response === 'forward') return 'forward'
  const reply: DecodedPacket = decode(encodeResponse(response, query, 'udp'))
  assert.equal(reply.id, 7)
  if (((reply.flags ?? 0) & 15) === 3) return 'NXDOMAIN'
  return (reply.answers ?? [])
    .map((record) =>
      record.type === 'A' || record.type === 'AAAA' || record.type === 'PTR' ? record.data : record.type,
    )
    .join(' ')
}

describe('a name that several claim', () => {
  type Cluster = NonNullable<Model['cluster']>
  const service = (networkId: string, stack: string, virtualAddress?: string): Cluster['services'][number] => ({
    serviceId: stack,
    networkId,
    name: `${stack}_db`,
    aliases: ['db'],
    stack,
    ports: [],
    ...(virtualAddress === undefined ? { mode: 'dnsrr' } : { mode: 'vip', virtualAddress }),
  })
  const task = (address: string, stack: string, serving: boolean): Cluster['endpoints'][number] => ({
    taskId: address,
    networkId: 'mesh',
    serviceId: 'other',
    nodeId: 'n2',
    address: `${address}/24`,
    name: 'other.1',
    aliases: [],
    hostnames: ['db'],
    stack,
    serving,
  })
  const client = { ...sandbox('client', endpoint('mesh', '10.2.0.3'), endpoint('own', '10.4.0.3')), stack: 'one' }
  const one = service('mesh', 'one', '10.2.0.101')
  const two = service('mesh', 'two', '10.2.0.102')
  const three = service('mesh', 'three', '10.2.0.103')
  const rows: readonly [string, Partial<Cluster>, string][] = [
    ['means the own stack on a shared network', { services: [one, two] }, '10.2.0.101'],
    ['means the own stack on a later network', { services: [two, service('own', 'one', '10.4.0.101')] }, '10.4.0.101'],
    ['means the own stack even if that has no task', { services: [two, service('mesh', 'one')] }, ''],
    ['means all others if the own stack lacks it', { services: [two, three] }, '10.2.0.102 10.2.0.103'],
    [
      'means a service before a hostname',
      { services: [one], endpoints: [task('10.2.0.7', 'one', true)] },
      '10.2.0.101',
    ],
    [
      'means an own hostname before a foreign service',
      { services: [two], endpoints: [task('10.2.0.7', 'one', false)] },
      '10.2.0.7',
    ],
    [
      'means the task that serves before its successor',
      { endpoints: [task('10.2.0.7', '', false), task('10.2.0.8', '', true)] },
      '10.2.0.8',
    ],
  ]
  const tableWith = (parts: Partial<Cluster>, newVips?: ReadonlySet<string>): NameTable => {
    const networks = [network('mesh', 'overlay'), network('own', 'overlay')]
    return new NameTable(
      { ...model, cluster: { ...model.cluster!, networks, services: [], endpoints: [], ...parts } },
      newVips,
    )
  }
  for (const [what, parts, expected] of rows)
    it(what, () => assert.equal(tableWith(parts).lookup(client, 'db')?.addresses.join(' '), expected))

  it('has no address while the kernel lacks the rules for its VIP', () =>
    assert.deepEqual(tableWith({ services: [one, two] }, new Set(['10.2.0.101'])).lookup(client, 'db')?.addresses, []))

  it('means the task that Docker Compose would have named so, unless a service has that name', () => {
    const endpoints = [{ ...task('10.2.0.7', 'one', true), name: 'one_my-db.2.x7k' }]
    const find = (parts: Partial<Cluster>, name: string) => tableWith(parts).lookup(client, name)?.addresses
    assert.deepEqual(find({ endpoints }, 'one-my-db-2'), ['10.2.0.7'])
    assert.equal(find({ endpoints }, 'one-my-db-1'), undefined)
    assert.deepEqual(find({ endpoints, services: [{ ...one, aliases: ['one-my-db-2'] }] }, 'one-my-db-2'), [
      '10.2.0.101',
    ])
  })

  it("of a delegated stack's replica resolves only inside that stack", () => {
    const ofShop = { ...task('10.2.0.7', 'shop', true), name: 'shop_eu-db.1.x7k' }
    const ofShopEu = { ...task('10.2.0.8', 'shop-eu', true), name: 'shop-eu_db.1.y8l' }
    const find = (parts: Partial<Cluster>, stack = 'one') =>
      tableWith(parts).lookup({ ...client, stack }, 'shop-eu-db-1')?.addresses

    for (const [real, other] of [
      [ofShop, ofShopEu],
      [ofShopEu, ofShop],
    ] as const) {
      const impostor = { ...other, confined: true }
      const services = [{ ...service('mesh', other.stack!, '10.2.0.110'), confined: true, aliases: ['shop-eu-db-1'] }]
      const realAddresses = find({ endpoints: [real] })
      assert.equal(realAddresses?.length, 1)
      assert.deepEqual(find({ endpoints: [impostor, real], services }), realAddresses)
      assert.equal(find({ endpoints: [impostor], services }), undefined, 'while the real replica is replaced')
      assert.equal(find({ endpoints: [impostor, { ...real, confined: true }] }), undefined, 'if both are delegated')
      assert.deepEqual(find({ endpoints: [impostor, real] }, other.stack), find({ endpoints: [other] }))
    }
  })

  it('is looked up outside if it is only a hostname on another network', () =>
    assert.equal(tableWith({ endpoints: [task('10.2.0.7', '', true)] }).isPrivate('db'), false))
})

describe('names', () => {
  const rows: readonly [string, SandboxRecord, string, 'A' | 'AAAA' | 'PTR', string][] = [
    ['a container by its name', alice, 'bob', 'A', '10.1.0.3'],
    ['without regard to case', alice, 'BoB', 'A', '10.1.0.3'],
    ['with the network behind', alice, 'bob.home', 'A', '10.1.0.3'],
    ['by its short id', alice, bob.containerId.slice(0, 12), 'A', '10.1.0.3'],
    ['all containers of an alias', alice, 'twin', 'A', '10.1.0.3 10.1.0.4'],
    ['nothing for IPv6 where the network has none, and no one else is asked', dave, 'dave', 'AAAA', ''],
    ['the address of IPv6 that goes with the other', alice, 'carol', 'AAAA', 'fd00:1::4'],
    ['the IPv6 address that a container has requested', alice, 'bob', 'AAAA', 'fd00:1::beef'],
    ['the VIP of a service, in IPv6', bob, 'web', 'AAAA', 'fd00:2::c8'],
    ['a name of another network stays within', alice, 'dave', 'A', 'NXDOMAIN'],
    ['a name that ends with another network stays within', alice, 'dave.away', 'A', 'NXDOMAIN'],
    ['a service by its VIP', bob, 'web', 'A', '10.2.0.200'],
    ['a service by its alias', bob, 'www', 'A', '10.2.0.200'],
    ['the tasks that serve, by tasks.', bob, 'tasks.web', 'A', '10.2.0.7'],
    ['a task by its name', bob, 'web.1.t1', 'A', '10.2.0.7'],
    ['a task that does not serve yet, by its name', bob, 'web.2.t2', 'A', '10.2.0.8'],
    ['a service is not for those who are not on its network', alice, 'web', 'A', 'NXDOMAIN'],
    ['the tasks of a service are unknown outside its networks', alice, 'tasks.web', 'A', 'NXDOMAIN'],
    ['a dotted alias of another network may exist outside', dave, 'api.example.com', 'A', 'forward'],
    ['what is not ours', alice, 'example.com', 'A', 'forward'],
    ['a name for an address', alice, '3.0.1.10.in-addr.arpa', 'PTR', 'bob.home'],
    ['a name for a VIP', bob, '200.0.2.10.in-addr.arpa', 'PTR', 'web.mesh'],
    [
      'a name for an address of IPv6',
      alice,
      '4.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.1.0.0.0.0.0.d.f.ip6.arpa',
      'PTR',
      'carol.home',
    ],
    ['an address that is not ours', alice, '1.1.1.1.in-addr.arpa', 'PTR', 'forward'],
  ]
  for (const [what, who, name, type, expected] of rows) it(what, () => assert.equal(ask(who, name, type), expected))

  it('DNS names rotate their addresses', () => assert.equal(ask(alice, 'twin', 'A', 1), '10.1.0.4 10.1.0.3'))
})

describe('the protocol', () => {
  it('the DNS server says that a socket cannot be served', { timeout: 10_000 }, async () => {
    const dns = new DnsServer({
      source: { sandbox: () => undefined, names: () => new NameTable(model), upstreams: () => [] },
      clock: systemClock(),
      logger: silentLogger,
    })
    const udp = openBoundSocket('udp', '127.0.0.1', 0)
    const datagrams = openBoundSocket('udp', '127.0.0.1', 0)
    await assert.rejects(dns.attach('c', { udp: udp.fd, tcp: datagrams.fd }))
    dns.close()
  })

  it('the DNS server responds to a container though another fills the node with queries that get no response', async () => {
    const clock = new ManualClock()
    const upstream = createSocket('udp4').on('message', (message, peer) => {
      const { id = 0, questions = [] } = decode(message)
      if (questions[0]?.name === 'www.example.com')
        upstream.send(encode({ type: 'response', id, questions }), peer.port, peer.address)
    })
    upstream.bind(0, '127.0.0.1')
    await once(upstream, 'listening')
    const records = new Map([alice, bob].map((record) => [record.containerId, record]))
    const dns = new DnsServer({
      source: {
        sandbox: (id) => records.get(id),
        names: () => table,
        upstreams: () => [`127.0.0.1:${upstream.address().port}`],
      },
      clock,
      logger: silentLogger,
    })
    const clients = await Promise.all(
      [alice, bob].map(async ({ containerId }) => {
        const udp = openBoundSocket('udp', '127.0.0.1', 0)
        const tcp = openBoundSocket('tcp', '127.0.0.1', 0)
        await dns.attach(containerId, { udp: udp.fd, tcp: tcp.fd })
        const socket = createSocket('udp4')
        return { socket, send: (query: Buffer) => socket.send(query, udp.port, '127.0.0.1') }
      }),
    )
    const [attacker, victim] = clients as [(typeof clients)[0], (typeof clients)[0]]
    const queryFor = (name: string): Buffer =>
      encode({ type: 'query', id: 7, flags: 256, questions: [{ type: 'A', name }] })
    try {
      // Send as many queries as a socket's buffer holds, then one whose response shows that they were read.
      for (let sent = 0; sent < 2_000; sent += 50) {
        for (let index = 0; index < 50; index += 1) attacker.send(queryFor(`${sent + index}.slow.example.com`))
        attacker.send(queryFor('bob'))
        let responses = 0
        while (responses === 0) {
          const [message] = (await once(attacker.socket, 'message')) as [Buffer]
          responses = decode(message).answers?.length ?? 0
        }
      }
      victim.send(queryFor('www.example.com'))
      const [message] = (await once(victim.socket, 'message')) as [Buffer]
      assert.equal((decode(message).flags ?? 0) & 15, 0, 'no failure')
    } finally {
      dns.close()
      await clock.advance(10_000)
      for (const { socket } of clients) socket.close()
      upstream.close()
    }
  })

  it('the DNS server forwards only so many queries of one container per second', async () => {
    const clock = new ManualClock()
    await using upstream = createSocket('udp4')
    upstream.on('message', (message, peer) => upstream.send(message, peer.port, peer.address)).bind(0, '127.0.0.1')
    await once(upstream, 'listening')
    const forwarder = new Forwarder(clock)
    const query = encode({ type: 'query', questions: [{ type: 'A', name: 'example.com' }] })
    const hasResponse = async (client: string): Promise<boolean> =>
      (await forwarder.forward(client, query, [`127.0.0.1:${upstream.address().port}`], 'udp')) !== undefined
    let responses = 0
    while (responses <= 3_000 && (await hasResponse('attacker'))) responses += 1
    assert.equal(responses, 3_000)
    assert.ok(await hasResponse('victim'))
    await clock.advance(1_000)
    assert.ok(await hasResponse('attacker'))
  })

  it('the DNS server stops reading from a client that does not read responses', async () => {
    const crowd = Array.from({ length: 250 }, (_, index) =>
      sandbox(`crowd${index}`, endpoint('home', `10.1.1.${index + 1}`, ['crowd'])),
    )
    const names = new NameTable({ ...model, sandboxes: [alice, bob, ...crowd] })
    let greedy = 0
    const dns = new DnsServer({
      source: {
        sandbox: (id) => {
          if (id === alice.containerId) greedy += 1
          return id === alice.containerId ? alice : bob
        },
        names: () => names,
        upstreams: () => [],
      },
      clock: new ManualClock(),
      logger: silentLogger,
    })
    const ports = await Promise.all(
      [alice, bob].map(async ({ containerId }) => {
        const udp = openBoundSocket('udp', '127.0.0.1', 0)
        const tcp = openBoundSocket('tcp', '127.0.0.1', 0)
        await dns.attach(containerId, { udp: udp.fd, tcp: tcp.fd })
        return tcp.port
      }),
    )
    const queryFor = (name: string): Buffer =>
      toFrame(encode({ type: 'query', id: 7, flags: 256, questions: [{ type: 'A', name }] }))
    const [attacker, other] = ports.map((port) => connect({ host: '127.0.0.1', port })) as [Socket, Socket]
    try {
      // 4 KB each: more than the kernel holds for a connection that nobody reads.
      const asked = 20_000
      attacker.pause()
      attacker.on('error', () => undefined)
      attacker.write(Buffer.concat(Array.from({ length: asked }, () => queryFor('crowd'))))
      // Let the server run meanwhile.
      for (let turn = 0; turn < 300; turn += 1) {
        other.write(queryFor('bob'))
        await once(other, 'data')
      }
      assert.ok(greedy < asked, `${greedy} responses were made and kept`)
    } finally {
      for (const socket of [attacker, other]) socket.destroy()
      dns.close()
    }
  })

  it('the DNS server responds over TCP with as many addresses as fit into a message', async () => {
    const crowd = Array.from({ length: 4_200 }, (_, index) =>
      sandbox(`crowd${index}`, endpoint('home', `10.1.${index >> 8}.${index & 255}`, ['crowd'])),
    )
    const names = new NameTable({ ...model, sandboxes: [alice, ...crowd] })
    const dns = new DnsServer({
      source: { sandbox: () => alice, names: () => names, upstreams: () => [] },
      clock: new ManualClock(),
      logger: silentLogger,
    })
    const udp = openBoundSocket('udp', '127.0.0.1', 0)
    const tcp = openBoundSocket('tcp', '127.0.0.1', 0)
    await dns.attach(alice.containerId, { udp: udp.fd, tcp: tcp.fd })
    const client = connect({ host: '127.0.0.1', port: tcp.port })
    try {
      client.write(toFrame(encode({ type: 'query', id: 7, flags: 256, questions: [{ type: 'A', name: 'crowd' }] })))
      const reader = new DnsFrameReader()
      let frames: readonly Buffer[] = []
      while (frames.length === 0) frames = reader.push(((await once(client, 'data')) as [Buffer])[0])
      const response = decode(frames[0]!)
      assert.equal(response.flag_tc, true)
      assert.equal(response.answers?.length, 4_094)
    } finally {
      client.destroy()
      dns.close()
    }
  })

  it('the DNS server closes a TCP connection at its first malformed message', { timeout: 60_000 }, async (t) => {
    const source = { sandbox: () => alice, names: () => table, upstreams: () => [] }
    const dns = new DnsServer({ source, clock: new ManualClock(), logger: silentLogger })
    t.after(() => dns.close())
    const tcp = openBoundSocket('tcp', '127.0.0.1', 0)
    await dns.attach(alice.containerId, { udp: openBoundSocket('udp', '127.0.0.1', 0).fd, tcp: tcp.fd })
    const query = toFrame(encode({ type: 'query', id: 7, flags: 256, questions: [{ type: 'A', name: 'bob' }] }))
    const client = connect({ host: '127.0.0.1', port: tcp.port })
    client.write(Buffer.concat([query, toFrame(Buffer.alloc(0)), query]))
    const received = Buffer.concat((await client.toArray()) as Buffer[])
    assert.equal(new DnsFrameReader().push(received).length, 1)
  })

  it('the DNS server drops packets that are not queries', () => {
    assert.equal(parseQuery(Buffer.from('nonsense')), undefined)
    assert.equal(parseQuery(Buffer.alloc(0)), undefined)
    assert.equal(parseQuery(encode({ type: 'response', id: 1, questions: [{ type: 'A', name: 'a' }] })), undefined)
    assert.equal(parseQuery(encode({ type: 'query', id: 1, questions: [] })), undefined)
  })

  it('the DNS server truncates a response that is too long for a datagram, and sets the flag', () => {
    const query = decode(encode({ type: 'query', id: 9, flags: 256, questions: [{ type: 'A', name: 'many' }] }))
    const answers = Array.from({ length: 100 }, (_, index) => ({
      type: 'A' as const,
      name: 'many',
      ttl: 5,
      data: `10.0.0.${index}`,
    }))
    const packet = { ...serverFailure(query), flags: 0, answers }
    const udp = decode(encodeResponse(packet, query, 'udp'))
    assert.equal(udp.flag_tc, true)
    assert.deepEqual(
      udp.answers?.map(({ name }) => name),
      Array(30).fill('many'),
    )
    assert.ok(encodeResponse(packet, query, 'udp').length <= 512)
    assert.equal(decode(encodeResponse(packet, query, 'tcp')).answers?.length, 100)
  })

  it('an upstream response that is cut at any byte keeps its complete records, and is marked as truncated', () => {
    const questions = [{ type: 'A' as const, name: 'www.example.com' }]
    const query = decode(encode({ type: 'query', questions }))
    const whole = encode({
      type: 'response',
      questions,
      answers: [
        { type: 'CNAME', name: 'www.example.com', data: 'example.com' },
        { type: 'A', name: 'example.com', data: '192.0.2.1' },
      ],
      authorities: [{ type: 'NS', name: 'example.com', data: 'ns.example.com' }],
    })
    assert.deepEqual(fitResponse(whole, query, 'udp'), whole)
    const counts = new Set<number>()
    for (let length = 12; length < whole.length; length += 1) {
      const { flag_tc: isTruncated, answers = [] } = decode(fitResponse(whole.subarray(0, length), query, 'udp'))
      assert.ok(isTruncated)
      assert.deepEqual(answers, decode(whole).answers?.slice(0, answers.length))
      counts.add(answers.length)
    }
    assert.deepEqual([...counts], [0, 1, 2])
  })

  it('the DNS server parses framed messages that are split at any byte', () => {
    const bytes = Buffer.concat([toFrame(Buffer.from('one')), toFrame(Buffer.from('two'))])
    for (let cut = 0; cut <= bytes.length; cut += 1) {
      const reader = new DnsFrameReader()
      const frames = [...reader.push(bytes.subarray(0, cut)), ...reader.push(bytes.subarray(cut))]
      assert.deepEqual(frames.map(String), ['one', 'two'])
    }
  })
})

describe('resolv.conf', () => {
  const host = parseResolvConf(
    '# comment\nnameserver 127.0.0.53\nnameserver 192.0.2.53\nsearch a.example b.example\noptions edns0 ; more\n',
  )
  const none = { nameservers: [], search: [], options: [] }

  it('resolv.conf leaves out the resolver of the host that no container can reach', () => {
    assert.equal(
      resolvConfOfDefaultBridge(host, none),
      'nameserver 192.0.2.53\nsearch a.example b.example\noptions edns0\n',
    )
    assert.deepEqual(upstreamsOf(host, none), ['127.0.0.53', '192.0.2.53'], 'but we ask it from the host')
  })

  it('resolv.conf takes the settings of the container instead', () => {
    const asked = { nameservers: ['192.0.2.1'], search: ['.'], options: ['ndots:2'] }
    assert.equal(resolvConfOfDefaultBridge(host, asked), 'nameserver 192.0.2.1\noptions ndots:2\n')
    assert.equal(resolvConfWithResolver(host, asked), 'nameserver 127.0.0.11\noptions ndots:2\n')
    assert.deepEqual(upstreamsOf(host, asked), ['192.0.2.1'])
  })
})

it('the DNS server does not decode a query that is far longer than a name needs, or a query with many records', () => {
  const withRecords = (length: number, bytes = 4): Buffer =>
    encode({
      type: 'query',
      questions: [{ type: 'A', name: 'web' }],
      additionals: Array.from({ length }, () => ({ type: 'NULL', name: 'web', data: Buffer.alloc(bytes) })),
    })
  assert.ok(parseQuery(withRecords(3, 300)))
  assert.equal(parseQuery(withRecords(4)), undefined)
  assert.equal(parseQuery(withRecords(1, 3_000)), undefined)
})

it("a deployer's aliases stand for no domain and no other service, if an admin adds another stack to its network", () => {
  const service = (name: string, networkId: string, aliases: readonly string[], virtualAddress: string) =>
    ({ serviceId: name, name, networkId, aliases, virtualAddress, mode: 'vip', ports: [] }) as const
  const aliases = ['api.stripe.com', 'bank_db', 'postgres', 'cache']
  const services = [
    { ...service('shop_x', 'mesh', aliases, '10.2.0.9'), stack: 'shop', confined: true },
    service('postgres', 'other', [], '10.4.0.9'),
  ]
  const networks = [network('mesh', 'overlay'), network('other', 'overlay')]
  const names = new NameTable({ ...model, cluster: { ...model.cluster!, networks, services, endpoints: [] } })
  const lookUp = (stack: string): unknown[] => {
    const client = { ...sandbox('client', endpoint('mesh', '10.2.0.3'), endpoint('other', '10.4.0.3')), stack }
    return [...aliases, 'shop_x'].map((name) => names.lookup(client, name)?.addresses[0])
  }
  assert.deepEqual(lookUp('bank'), [undefined, undefined, '10.4.0.9', '10.2.0.9', '10.2.0.9'])
  assert.deepEqual(new Set(lookUp('shop')), new Set(['10.2.0.9']))
})

describe("a service's own name", () => {
  const task = { ...sandbox('web.2.t2', endpoint('mesh', '10.2.0.8')), taskId: 't2' }
  const createTable = (ownName: 'always' | 'until-serving' | undefined, serving: boolean): NameTable => {
    const cluster = model.cluster!
    const services = cluster.services.map((service) => ({ ...service, ...(ownName && { ownName }) }))
    const endpoints = cluster.endpoints.map((each) => ({ ...each, serving: each.serving || serving }))
    return new NameTable({ ...model, sandboxes: [bob, task], cluster: { ...cluster, services, endpoints } })
  }

  for (const [what, ownName, serving, address] of [
    ['is the task itself with one replica', 'always', true, '10.2.0.8'],
    ['is the task itself while that starts', 'until-serving', false, '10.2.0.8'],
    ['is the virtual IP once one of several tasks serves', 'until-serving', true, '10.2.0.200'],
    ["is the virtual IP in a service of Docker's client", undefined, false, '10.2.0.200'],
  ] as const)
    it(what, () => {
      const table = createTable(ownName, serving)
      for (const name of ['web', 'WWW', 'web.mesh']) assert.deepEqual(table.lookup(task, name)?.addresses, [address])
      assert.deepEqual(table.lookup(bob, 'web')?.addresses, ['10.2.0.200'])
      assert.ok(table.lookup(task, 'tasks.web')?.addresses.includes('10.2.0.7'))
    })
})

describe('the addresses of replicas', () => {
  const task = { ...sandbox('web.2.t2', endpoint('mesh', '10.2.0.8')), taskId: 't2' }
  const cluster = model.cluster!
  const web = cluster.services.find(({ name }) => name === 'web')!
  const createTable = (...services: typeof cluster.services): NameTable =>
    new NameTable({ ...model, sandboxes: [bob, task], cluster: { ...cluster, services } })

  it("a service's name is the address of its only replica with data, even while that is absent", () => {
    const table = createTable({ ...web, slotAddresses: [{ address: '10.2.0.50', isName: true, leadsToService: true }] })
    assert.deepEqual(table.lookup(bob, 'www')?.addresses, ['10.2.0.50'])
  })

  it('a task that starts sees itself and its peers under dnsrr', () => {
    const table = createTable({ ...web, mode: 'dnsrr', ownName: 'until-serving' })
    assert.deepEqual(table.lookup(task, 'web')?.addresses, ['10.2.0.8', '10.2.0.7'])
  })

  it('a task sees itself and the other services under a shared alias', () => {
    const other = { ...web, serviceId: 'other', name: 'other', virtualAddress: '10.2.0.201' }
    const table = createTable({ ...web, ownName: 'always' }, other)
    assert.deepEqual(table.lookup(task, 'www')?.addresses, ['10.2.0.8', '10.2.0.201'])
    assert.deepEqual(table.lookup(task, 'web')?.addresses, ['10.2.0.8'])
  })
})
