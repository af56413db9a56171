/** One suite for every transport. */
import assert from 'node:assert/strict'
import { once, EventEmitter } from 'node:events'
import { connect } from 'node:net'
import { afterEach, describe, test } from 'node:test'
import { connect as connectTls, type TLSSocket } from 'node:tls'
import { SnapshotFrame } from '../../../../proto/gen/raft.ts'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { silentLogger, type Logger } from '../../../../src/shared/base/logger.ts'
import type { Member } from '../../../../src/manager/raft/contract.ts'
import { message, type Message } from '../../../../src/manager/raft/core/index.ts'
import { createTcpTransport, type SnapshotSink, type Transport } from '../../../../src/manager/raft/transport/index.ts'
import { encodeHello } from '../../../../src/manager/raft/transport/link.ts'
import { encodeFrames, framed, toWire } from '../../../../src/manager/raft/transport/wire.ts'
import { MemoryNetwork } from '../../../kit/memory-network.ts'
import { newTestCa } from './test-ca.ts'

class Endpoint extends EventEmitter {
  readonly transport: Transport
  readonly member: Member
  port = 0
  received: Message[] = []
  chunks: Uint8Array[] = []
  /** Bytes that the receiver claims to have from an earlier attempt. */
  offset = 0
  finished = false

  constructor(member: Member, transport: Transport) {
    super()
    this.member = member
    this.transport = transport
  }

  async start(): Promise<void> {
    this.port = await this.transport.start({
      onMessages: (messages) => {
        this.received.push(...messages)
        this.emit('messages')
      },
      onReachable: (peer) => this.emit('reachable', peer),
      onUnreachable: (raftId) => this.emit('unreachable', raftId),
      onRemoved: () => this.emit('removed'),
      openSnapshot: async (): Promise<SnapshotSink> => ({
        offset: this.offset,
        write: async (chunk) => {
          this.chunks.push(chunk.slice())
        },
        finish: async () => {
          this.finished = true
          this.emit('snapshot-over')
        },
        suspend: async () => void this.emit('snapshot-over'),
      }),
    })
  }

  async receive(count: number): Promise<readonly Message[]> {
    while (this.received.length < count) await once(this, 'messages', { signal: AbortSignal.timeout(10_000) })
    return this.received
  }
}

const memberAt = (raftId: number, raftPort = 0): Member => ({
  raftId,
  nodeId: `node${raftId}`,
  address: '127.0.0.1:2377',
  raftPort,
})

interface Kind {
  readonly name: string
  make(raftIds: readonly number[]): Promise<readonly Transport[]>
}

async function tlsTransports(raftIds: readonly number[]): Promise<readonly Transport[]> {
  const ca = await newTestCa('cluster-a')
  return Promise.all(
    raftIds.map(async (raftId) =>
      createTcpTransport({
        self: memberAt(raftId),
        listen: { host: '127.0.0.1', port: 0 },
        credentials: await ca.issue(`node${raftId}`, 'swarm-manager'),
        policy: { clusterId: 'cluster-a' },
        clock: systemClock(),
        random: systemRandom,
        logger: silentLogger,
      }),
    ),
  )
}

const KINDS: readonly Kind[] = [
  {
    name: 'in memory',
    make: async (raftIds) => {
      const network = new MemoryNetwork(systemClock())
      return raftIds.map((raftId) => network.transport(memberAt(raftId)))
    },
  },
  {
    name: 'over TCP',
    make: async (raftIds) =>
      raftIds.map((raftId) =>
        createTcpTransport({
          self: memberAt(raftId),
          listen: { host: '127.0.0.1', port: 0 },
          clock: systemClock(),
          random: systemRandom,
          logger: silentLogger,
        }),
      ),
  },
  { name: 'over TLS', make: tlsTransports },
]

const open: Endpoint[] = []
afterEach(async () => {
  for (const endpoint of open.splice(0)) await endpoint.transport.stop()
})

async function connected(kind: Kind): Promise<readonly [Endpoint, Endpoint]> {
  const [one, two] = await kind.make([1, 2])
  assert.ok(one && two)
  const a = new Endpoint(memberAt(1), one)
  const b = new Endpoint(memberAt(2), two)
  open.push(a, b)
  await a.start()
  await b.start()
  one.setPeers([memberAt(2, b.port)])
  two.setPeers([memberAt(1, a.port)])
  const reached = kind.name === 'in memory' ? [] : [once(a, 'reachable'), once(b, 'reachable')]
  await Promise.all(reached)
  return [a, b]
}

for (const kind of KINDS) {
  describe(`a transport ${kind.name}`, () => {
    test('the Raft transport delivers messages whole and in order', async () => {
      const [a, b] = await connected(kind)
      const data = new Uint8Array(300_000).map((_, at) => at % 251)
      const entries = [{ index: 2 ** 40, term: 2 ** 33, type: 'normal' as const, data }]
      const snapshot = { index: 5, term: 4, members: [{ ...memberAt(9, 77), learner: true }] }
      const sent = [
        message('append', 2, {
          from: 1,
          term: 2 ** 33,
          logTerm: 3,
          index: 2 ** 40 - 1,
          commit: 7,
          entries,
          context: 12,
        }),
        message('vote-response', 2, { from: 1, term: 5, reject: true, rejectHint: 9 }),
        message('snapshot', 2, { from: 1, term: 5, snapshot }),
      ]
      a.transport.send(sent)
      a.transport.send([message('heartbeat', 2, { from: 1, term: 6 })])
      const received = await b.receive(4)
      assert.deepEqual(received.slice(0, 3), sent)
      assert.equal(received[3]?.type, 'heartbeat')
    })

    test('the Raft transport streams a snapshot from the offset that the receiver names', async () => {
      const [a, b] = await connected(kind)
      b.offset = 3
      const bytes = Buffer.from('abcdefgh')
      await a.transport.sendSnapshot(
        message('snapshot', 2, { from: 1, term: 1, snapshot: { index: 1, term: 1, members: [] } }),
        async function* (from) {
          yield bytes.subarray(from, from + 2)
          yield bytes.subarray(from + 2)
        },
        new AbortController().signal,
      )
      assert.equal(Buffer.concat(b.chunks).toString(), 'defgh')
      assert.equal(b.finished, true)
    })

    test('the Raft transport says immediately that a peer is gone', async () => {
      const [a, b] = await connected(kind)
      const gone = once(a, 'unreachable')
      await b.transport.stop()
      assert.deepEqual(await gone, [2])
      assert.equal(a.transport.isReachable(2), false)
    })

    test('the Raft transport tells a removed peer', async () => {
      const [a, b] = await connected(kind)
      const told = once(b, 'removed')
      b.transport.send([message('heartbeat-response', 1, { from: 2, term: 1 })])
      await a.receive(1)
      a.transport.notifyRemoved(2)
      await told
    })
  })
}

/** Resolves with the facts of the first log record with this message. */
function heard(message: string): { readonly logger: Logger; readonly said: Promise<object> } {
  const records = new EventEmitter()
  const note = (facts: object, text: string): void => void records.emit(text, facts)
  const logger: Logger = { trace: note, debug: note, info: note, warn: note, error: note, child: () => logger }
  return { logger, said: once(records, message).then(([facts]) => facts as object) }
}

/** Starts a TCP transport as member 1, and records its warnings. */
async function listening(): Promise<{
  readonly port: number
  readonly refusal: Promise<object>
  readonly received: Endpoint
}> {
  const refusal = heard('a raft connection was refused')
  const transport = createTcpTransport({
    self: memberAt(1),
    listen: { host: '127.0.0.1', port: 0 },
    clock: systemClock(),
    random: systemRandom,
    logger: refusal.logger,
  })
  const received = new Endpoint(memberAt(1), transport)
  open.push(received)
  await received.start()
  return { port: received.port, refusal: refusal.said, received }
}

const helloOf = (raftId: number, purpose: string): Uint8Array => framed(encodeHello(memberAt(raftId, 1), 1, purpose, 0))
const framesOf = (said: Message): readonly Uint8Array[] => encodeFrames([said])
const snapshotFrames = (frames: readonly Partial<SnapshotFrame>[]): readonly Uint8Array[] =>
  frames.map((frame) => framed(SnapshotFrame.encode(SnapshotFrame.fromPartial(frame)).finish()))
const aSnapshot = (from: number): Message =>
  message('snapshot', 1, {
    from,
    term: 1,
    snapshot: { index: 1, term: 1, members: [{ ...memberAt(2), learner: false }] },
  })

describe('a transport cuts off a member', () => {
  const cases: readonly { readonly name: string; readonly bytes: readonly Uint8Array[]; readonly why: RegExp }[] = [
    {
      name: 'the Raft transport cuts off a member that says it is this one',
      bytes: [helloOf(1, 'messages')],
      why: /the peer claims to be member 1/,
    },
    {
      name: 'the Raft transport cuts off a member that says it is none',
      bytes: [helloOf(0, 'messages')],
      why: /the peer claims to be member 0/,
    },
    {
      name: 'the Raft transport cuts off a member that speaks in the name of another',
      bytes: [helloOf(2, 'messages'), ...framesOf(message('heartbeat', 1, { from: 3, term: 1 }))],
      why: /with the id of another/,
    },
    {
      name: 'the Raft transport cuts off a member that sends a snapshot in the name of another',
      bytes: [helloOf(2, 'snapshot'), ...snapshotFrames([{ message: toWire(aSnapshot(3)) }])],
      why: /with the id of another/,
    },
    {
      name: 'the Raft transport cuts off a member whose snapshot begins with a part of it',
      bytes: [helloOf(2, 'snapshot'), ...snapshotFrames([{ chunk: Buffer.from('x') }])],
      why: /does not begin with/,
    },
    {
      name: 'the Raft transport cuts off a member whose snapshot comes out of order',
      bytes: [
        helloOf(2, 'snapshot'),
        ...snapshotFrames([
          { message: toWire(aSnapshot(2)) },
          { chunk: Buffer.from('abc'), offset: 0 },
          { chunk: Buffer.from('ghi'), offset: 6 },
        ]),
      ],
      why: /begins at byte 6, expected 3/,
    },
    {
      name: 'the Raft transport cuts off a member whose snapshot ends before its end',
      bytes: [
        helloOf(2, 'snapshot'),
        ...snapshotFrames([{ message: toWire(aSnapshot(2)) }, { offset: 3, last: true }]),
      ],
      why: /begins at byte 3, expected 0/,
    },
  ]
  for (const { name, bytes, why } of cases) {
    test(name, async () => {
      const { port, refusal, received } = await listening()
      const socket = connect({ host: '127.0.0.1', port })
      for (const each of bytes) socket.write(each)
      socket.resume()
      assert.match(JSON.stringify(await refusal), why)
      await once(socket, 'close')
      assert.equal(received.finished, false)
      assert.deepEqual(received.received, [])
    })
  }
})

test('a member from before a recovery is notified of its removal, and its messages are dropped', async () => {
  const at = { listen: { host: '127.0.0.1', port: 0 }, clock: systemClock(), random: systemRandom }
  const survivor = heard('a raft connection was refused')
  const old = heard('a raft connection was refused')
  // The survivor keeps the id that the others know.
  const a = new Endpoint(
    memberAt(1),
    createTcpTransport({ ...at, self: memberAt(1), logger: survivor.logger, recoveredAtMs: 5 }),
  )
  const b = new Endpoint(memberAt(2), createTcpTransport({ ...at, self: memberAt(2), logger: old.logger }))
  open.push(a, b)
  await Promise.all([a.start(), b.start()])
  const told = once(b, 'removed')
  a.once('removed', () => assert.fail('the survivor was told'))
  b.transport.setPeers([memberAt(1, a.port)])
  a.transport.setPeers([memberAt(2, b.port)])
  await told
  assert.match(JSON.stringify(await survivor.said), /from before the recovery/)
  assert.match(JSON.stringify(await old.said), /recovered elsewhere/)
  assert.deepEqual([a.received, b.received], [[], []])
})

test('a removed node is notified and its messages are dropped, although its certificate is valid', async () => {
  const [a, b] = await connected({ name: 'over TLS', make: tlsTransports })
  b.transport.send([message('heartbeat', 1, { from: 2, term: 1 })])
  assert.equal((await a.receive(1)).length, 1)
  const cut = once(b, 'removed')
  a.transport.refuseNodes({ removed: ['node2'], demoted: {} })
  await cut
  // It keeps reconnecting, and sends messages as a leader.
  const again = once(b, 'removed')
  b.transport.setPeers([])
  b.transport.setPeers([memberAt(1, a.port)])
  b.transport.send([message('append', 1, { from: 2, term: 2 })])
  await again
  assert.equal(a.received.length, 1)
})

test('a demoted node is heard only with a certificate from after its demotion', async () => {
  const [a, b] = await connected({ name: 'over TLS', make: tlsTransports })
  b.once('removed', () => assert.fail('it may have been promoted again'))
  const cut = once(a, 'unreachable')
  a.transport.refuseNodes({ removed: [], demoted: { node2: Date.now() } })
  await cut
  const greeted = once(a, 'reachable').then(() => 'greeted')
  // Its link reports each connection that was opened and closed again.
  const refusedTwice = once(b, 'unreachable').then(() => once(b, 'unreachable').then(() => 'refused'))
  assert.equal(await Promise.race([greeted, refusedTwice]), 'refused')
  a.transport.refuseNodes({ removed: [], demoted: { node2: Date.UTC(2001, 0) } })
  await greeted
})

test('a member is accepted at a new address only when it no longer responds at the old one', async () => {
  const { port, refusal, received } = await listening()
  const at = { listen: { host: '127.0.0.1', port: 0 }, clock: systemClock(), random: systemRandom }
  const start = async (self: Member): Promise<Endpoint> => {
    const endpoint = new Endpoint(self, createTcpTransport({ ...at, self, logger: silentLogger }))
    open.push(endpoint)
    await endpoint.start()
    endpoint.transport.setPeers([memberAt(1, port)])
    return endpoint
  }
  const [original] = await Promise.all([start(memberAt(2)), once(received, 'reachable')])
  received.transport.setPeers([memberAt(2, original.port)])
  await once(original, 'reachable')
  await start({ ...memberAt(2), address: '127.0.0.2:2377' })
  assert.match(JSON.stringify(await refusal), /member 2 still responds at 127.0.0.1:2377/)
  const [moved] = await Promise.all([once(received, 'reachable'), original.transport.stop()])
  assert.partialDeepStrictEqual(moved, [{ address: '127.0.0.2:2377' }])
})

test('a node that has claimed a free member id is ignored when another node gets it', async () => {
  const [a, b] = await connected({ name: 'over TLS', make: tlsTransports })
  b.transport.send([message('heartbeat', 1, { from: 2, term: 1 })])
  await a.receive(1)
  a.transport.setPeers([])
  a.transport.setPeers([{ ...memberAt(2, b.port), nodeId: 'rightful' }])
  const cut = once(b, 'unreachable')
  b.transport.send([message('heartbeat', 1, { from: 2, term: 2 })])
  await cut
  assert.equal(a.received.length, 1)
})

describe('a transport over TLS, when a node is removed,', () => {
  /** Member 1, and a connection of node 2 that does not close when the other side does. */
  const start = async (): Promise<{
    readonly a: Endpoint
    readonly peer: TLSSocket
    readonly refusal: Promise<object>
  }> => {
    const ca = await newTestCa('cluster-a')
    const refusal = heard('a raft connection was refused')
    const transport = createTcpTransport({
      self: memberAt(1),
      listen: { host: '127.0.0.1', port: 0 },
      credentials: await ca.issue('node1', 'swarm-manager'),
      clock: systemClock(),
      random: systemRandom,
      logger: refusal.logger,
    })
    const a = new Endpoint(memberAt(1), transport)
    open.push(a)
    await a.start()
    const own = await ca.issue('node2', 'swarm-manager')
    // Not passed as a literal: the types of `tls.connect` lack `allowHalfOpen`.
    const options = {
      host: '127.0.0.1',
      port: a.port,
      allowHalfOpen: true,
      checkServerIdentity: () => undefined,
      ca: own.ca,
      cert: own.certificate,
      key: own.privateKey,
    }
    const peer = connectTls(options)
    peer.on('error', () => undefined)
    return { a, peer, refusal: refusal.said }
  }

  test('the Raft transport takes no more of the snapshot that the node is sending', async (t) => {
    const { a, peer } = await start()
    t.after(() => peer.destroy())
    peer.write(helloOf(2, 'snapshot'))
    const [first, ...rest] = snapshotFrames([{ message: toWire(aSnapshot(2)) }, { chunk: Buffer.from('abc') }])
    assert.ok(first)
    peer.write(first)
    await once(peer, 'data')
    const over = once(a, 'snapshot-over')
    // The node continues after it was told.
    peer.once('end', () => {
      for (const frame of [...rest, ...snapshotFrames([{ offset: 3, last: true }])]) peer.write(frame)
    })
    peer.resume()
    a.transport.refuseNodes({ removed: ['node2'], demoted: {} })
    await over
    assert.equal(a.finished, false)
    assert.deepEqual(a.chunks, [])
  })

  test("the Raft transport closes a stranger's connection when the root of its certificate is replaced", async (t) => {
    const { a, peer } = await start()
    t.after(() => peer.destroy())
    peer.write(helloOf(2, 'messages'))
    await once(a, 'reachable')
    a.transport.setCredentials(await (await newTestCa('cluster-a')).issue('node1', 'swarm-manager'))
    await once(a, 'unreachable')
  })

  test('the Raft transport passes over connections that are already closing', async (t) => {
    const { a, peer, refusal } = await start()
    t.after(() => peer.destroy())
    peer.write(helloOf(1, 'messages'))
    await refusal
    // The refused connection is destroyed, but its `close` event comes in a later turn.
    a.transport.refuseNodes({ removed: ['node2'], demoted: {} })
  })
})

test('idle connections are closed only in favour of members', async () => {
  const { port, received } = await listening()
  const silent = Array.from({ length: 140 }, () => connect({ host: '127.0.0.1', port }).on('error', () => undefined))
  await Promise.all(silent.slice(-1).map((socket) => once(socket, 'connect')))
  const member = connect({ host: '127.0.0.1', port })
  const reachable = once(received, 'reachable')
  member.write(helloOf(2, 'messages'))
  await reachable
  for (const frame of framesOf(message('heartbeat', 1, { from: 2, term: 1 }))) member.write(frame)
  assert.equal((await received.receive(1))[0]?.from, 2)
  for (const socket of [...silent, member]) socket.destroy()
})

test('concurrent snapshots per member are limited', async () => {
  const { port, refusal } = await listening()
  const streams = Array.from({ length: 5 }, () => connect({ host: '127.0.0.1', port }).on('error', () => undefined))
  for (const stream of streams) stream.write(helloOf(2, 'snapshot'))
  assert.match(JSON.stringify(await refusal), /too many snapshots/)
  for (const stream of streams) stream.destroy()
})

describe('a transport over TLS accepts only managers of its cluster', () => {
  const REFUSED = 'a raft connection was refused'
  const cases: readonly {
    readonly name: string
    readonly foreignCa: boolean
    readonly organization: string
    readonly role: string
    readonly certifiedAs: string
    readonly why: RegExp
  }[] = [
    {
      name: 'a worker',
      foreignCa: false,
      organization: 'cluster-a',
      role: 'swarm-worker',
      certifiedAs: 'node2',
      why: /not a manager/,
    },
    {
      name: 'a manager in the name of another',
      foreignCa: false,
      organization: 'cluster-a',
      role: 'swarm-manager',
      certifiedAs: 'node3',
      why: /does not belong to node node2/,
    },
    {
      name: 'a manager of another cluster',
      foreignCa: false,
      organization: 'cluster-b',
      role: 'swarm-manager',
      certifiedAs: 'node2',
      why: /another swarm/,
    },
    {
      name: 'a certificate of another authority',
      foreignCa: true,
      organization: 'cluster-a',
      role: 'swarm-manager',
      certifiedAs: 'node2',
      why: /./,
    },
  ]
  for (const { name, foreignCa, organization, role, certifiedAs, why } of cases) {
    test(`the Raft transport refuses ${name}`, async () => {
      const ca = await newTestCa('cluster-a')
      const other = foreignCa ? await newTestCa(organization) : ca
      const refusal = heard(REFUSED)
      const failure = heard('raft connection failed')
      const common = { listen: { host: '127.0.0.1', port: 0 }, clock: systemClock(), random: systemRandom }
      const good = createTcpTransport({
        ...common,
        self: memberAt(1),
        credentials: await ca.issue('node1', 'swarm-manager'),
        policy: { clusterId: 'cluster-a' },
        logger: refusal.logger,
      })
      const bad = createTcpTransport({
        ...common,
        self: memberAt(2),
        credentials: await other.issue(certifiedAs, role, organization),
        // An attacker does not check whom it calls.
        policy: { clusterId: 'cluster-a' },
        logger: failure.logger,
      })
      const a = new Endpoint(memberAt(1), good)
      const b = new Endpoint(memberAt(2), bad)
      open.push(a, b)
      await a.start()
      await b.start()
      a.on('reachable', () => assert.fail('a stranger was let in'))
      bad.setPeers([memberAt(1, a.port)])
      const facts = await (foreignCa ? failure.said : refusal.said)
      assert.match(JSON.stringify(facts), why)
      assert.deepEqual(a.received, [])
    })
  }
})
