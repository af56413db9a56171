/** Calls and streams between real peer layers on the loopback interface. */
import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Server, type Socket } from 'node:net'
import { pipeline } from 'node:stream'
import { buffer, text } from 'node:stream/consumers'
import { describe, test, type TestContext } from 'node:test'
import * as z from 'zod/mini'
import { sleep, systemClock } from '../../../../src/shared/base/clock.ts'
import { conflict } from '../../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { NODE_CALLS } from '../../../../src/shared/peer/calls/index.ts'
import type {
  AskOptions,
  NodeResponse,
  PeerCallOptions,
  PeerContext,
  PeerLayer,
  StreamContext,
} from '../../../../src/shared/peer/index.ts'
import { roundTripMs } from '../../../../src/shared/peer/tcp.ts'
import { TestPeers } from '../../../kit/peers.ts'

const ANY = 'test.any'
const MANAGERS = 'test.managers'
Object.assign(NODE_CALLS, {
  [ANY]: { callers: ['worker', 'manager'], request: z.unknown(), reply: z.unknown() },
  [MANAGERS]: { callers: ['manager'], request: z.unknown(), reply: z.unknown() },
})

/** A peer layer without the types of the calls, as a hostile node or a test uses it. */
type Untyped = Omit<PeerLayer, 'call' | 'stream' | 'askAll' | 'onCall' | 'onStream'> & {
  call(nodeId: string, name: string, request: unknown, options?: PeerCallOptions): Promise<unknown>
  stream(nodeId: string, name: string, request: unknown, options?: PeerCallOptions): Promise<Socket>
  askAll(name: string, request: unknown, options?: AskOptions): Promise<readonly NodeResponse[]>
  onCall(name: string, handler: (request: unknown, context: PeerContext) => Promise<unknown>): void
  onStream(name: string, handler: (request: unknown, context: StreamContext) => Promise<void>): void
}

type Names = 'm1' | 'm2' | 'w1' | 'w2'

async function start(t: TestContext): Promise<Record<Names, Untyped> & { cluster: TestPeers }> {
  const cluster = new TestPeers()
  t.after(() => cluster.stop())
  const m1 = await cluster.add('m1', 'manager')
  const m2 = await cluster.add('m2', 'manager')
  return { cluster, m1, m2, w1: await cluster.add('w1', 'worker'), w2: await cluster.add('w2', 'worker') }
}

async function listen(t: TestContext, server: Server): Promise<string> {
  t.after(() => void server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** Repeats a call until the node has opened its streams to the managers. */
async function whenReachable(from: Untyped, nodeId: string): Promise<void> {
  const isUnreachable = (error: unknown): boolean => (error as { code: string }).code === 'node-unreachable'
  while (await from.call(nodeId, 'node.find', 0).then(() => false, isUnreachable)) await sleep(systemClock(), 20)
}

const closed = (socket: Socket): Promise<void> =>
  new Promise((resolve) =>
    socket
      .resume()
      .once('end', resolve)
      .once('close', () => resolve()),
  )

describe('calls between nodes', () => {
  test('a handler gets the request and the verified caller, also from a worker and from its own node', async (t) => {
    const { m1, w1, w2 } = await start(t)
    w1.onCall(ANY, async (request, { caller }) => ({ request, caller }))
    assert.deepEqual(await m1.call('w1', ANY, [1]), { request: [1], caller: { nodeId: 'm1', role: 'manager' } })
    assert.deepEqual(await w2.call('w1', ANY, 'é'), { request: 'é', caller: { nodeId: 'w2', role: 'worker' } })
    assert.deepEqual(await w1.call('w1', ANY, null), { request: null, caller: { nodeId: 'w1', role: 'worker' } })
  })

  test('a request or reply that does not fit its schema reaches neither handler nor caller', async (t) => {
    const { m1, w1 } = await start(t)
    const handled: unknown[] = []
    w1.onCall('volume.mark', async (request) => (handled.push(request), { wallMs: 1 }))
    w1.onStream('volume.files', async (request) => void handled.push(request))
    const pass = { volumeId: 'v', operationId: 'o', last: false }
    for (const request of [{}, null, [], { ...pass, last: 1 }, { ...pass, since: {} }]) {
      await assert.rejects(m1.call('w1', 'volume.mark', request), { code: 'bad-request' })
      await assert.rejects(m1.stream('w1', 'volume.files', request), { code: 'bad-request' })
    }
    const refusal = { code: 'bad-reply', message: /reply to volume.mark \(field bootMs\)/ }
    await assert.rejects(m1.call('w1', 'volume.mark', { ...pass, unknown: 1 }), refusal)
    assert.deepEqual(handled, [pass])
  })

  test('a reply with millions of wrong items is refused at the first', async (t) => {
    const { m1, w1 } = await start(t)
    w1.onCall('metrics.series', async () => [{ stepMs: 10_000, steps: new Array(5_000_000).fill(0), series: [] }])
    const query = { by: 'node', startMs: 0, endMs: 1, stepMs: 10_000 }
    await assert.rejects(m1.call('w1', 'metrics.series', query, { timeoutMs: Infinity }), /field 0.steps.0\)/)
  })

  test("a handler's error reaches the caller with its class, code and facts", async (t) => {
    const { m1, w1 } = await start(t)
    const refuse = (): Promise<never> => Promise.reject(conflict('busy', 'it is busy', { facts: { epoch: 3 } }))
    w1.onCall(ANY, refuse)
    w1.onStream(ANY, refuse)
    const expected = { class: 'conflict', code: 'busy', message: 'it is busy', facts: { epoch: 3 } }
    await assert.rejects(m1.call('w1', ANY, {}), expected)
    await assert.rejects(m1.stream('w1', ANY, {}), expected)
    await assert.rejects(m1.call('w1', MANAGERS, {}), { code: 'call-unknown' })
    await assert.rejects(m1.call('nobody', ANY, {}), { code: 'node-not-found' })
    await assert.rejects(m1.call('w1', ANY, 'x'.repeat(70_000)), { code: 'message-too-large' })
  })

  test('a reply with too many objects is refused, but the same bytes pass as a text', async (t) => {
    const { m1, w1 } = await start(t)
    // The escapes must not hide the objects after them.
    const objects = ['"\\', ...new Array<object>(1_000_000).fill({})]
    const asText = JSON.stringify(objects)
    w1.onCall(ANY, async (form) => (form === 'text' ? asText : objects))
    await assert.rejects(m1.call('w1', ANY, 'objects'), { code: 'too-many-values' })
    assert.equal(await m1.call('w1', ANY, 'text'), asText)
  })

  test("a node's error is shortened, and a list gives it no facts", async (t) => {
    const { m1, w1 } = await start(t)
    const hostile = Object.assign(conflict('busy', 'x'.repeat(100_000)), { facts: [1, 2, 3] })
    w1.onCall(ANY, () => Promise.reject(hostile))
    await assert.rejects(m1.call('w1', ANY, {}), { message: 'x'.repeat(64 * 1024), facts: {} })
  })

  test("a call that exceeds its timeout fails, and aborts the handler's signal", async (t) => {
    const { m1, w1 } = await start(t)
    const aborted = Promise.withResolvers<unknown>()
    const started = Promise.withResolvers<undefined>()
    w1.onCall(ANY, (_request, { signal }) => {
      started.resolve(undefined)
      return once(signal, 'abort').then(aborted.resolve)
    })
    const stop = new AbortController()
    const endless = m1.call('w1', ANY, {}, { timeoutMs: Infinity, signal: stop.signal })
    await started.promise
    stop.abort(new Error('enough'))
    await assert.rejects(endless, /enough/)
    await aborted.promise
    await assert.rejects(m1.call('w1', ANY, {}, { timeoutMs: 200 }), { code: 'node-unreachable' })
  })

  test('no request is sent to another node that now has the address', async (t) => {
    const { cluster, m1, w1, w2 } = await start(t)
    w2.onCall(ANY, async () => assert.fail('the wrong node was called'))
    await w1.stop()
    await cluster.change('w1', { peerAddress: w2.address })
    await assert.rejects(m1.call('w1', ANY, {}), /cannot reach node host-w1 \(w1\): .* does not belong to node w1/)
  })

  test('no request is sent to a node of another cluster with the same CA and node id', async (t) => {
    const { cluster, m1, w1 } = await start(t)
    const other = new TestPeers('other', cluster.root)
    t.after(() => other.stop())
    await w1.stop()
    await cluster.change('w1', { peerAddress: (await other.add('w1', 'worker')).address })
    await assert.rejects(m1.call('w1', ANY, {}), /belongs to another swarm/)
  })

  test('open streams end when their caller is demoted or removed', async (t) => {
    const { cluster, m2, w1, w2 } = await start(t)
    for (const name of [ANY, MANAGERS]) w1.onStream(name, (_request, { accept }) => closed(accept()))
    const ofManager = await m2.stream('w1', MANAGERS, {})
    const ofWorker = await w2.stream('w1', ANY, {})
    const stillAllowed = await m2.stream('w1', ANY, {})
    await cluster.change('m2', { role: 'worker' })
    await closed(ofManager)
    await cluster.change('w2', 'removed')
    await closed(ofWorker)
    assert.equal(stillAllowed.resume().readableEnded, false)
    for (const socket of [ofManager, ofWorker, stillAllowed]) socket.destroy()
  })

  test('workers that know each other keep working while no manager responds', async (t) => {
    const { cluster, m1, m2, w1, w2 } = await start(t)
    w1.onCall(ANY, async () => 'granted')
    await w2.call('w1', ANY, {})
    await Promise.all([m1.stop(), m2.stop()])
    await cluster.announce()
    assert.equal(await w2.call('w1', ANY, {}), 'granted')
  })

  test('asking all nodes returns the replies, and names the nodes that hang or are down', async (t) => {
    const { cluster, m1, m2, w1 } = await start(t)
    m1.onCall(ANY, async () => 1)
    m2.onCall(ANY, async () => 2)
    w1.onCall(ANY, (_request, { signal }) => once(signal, 'abort'))
    await cluster.change('w2', { isDown: true })
    const responses = await m1.askAll(ANY, {}, { timeoutMs: 3_000 })
    assert.deepEqual(
      responses.map(({ hostname, reply, error }) => [hostname, error?.message ?? reply]),
      [
        ['host-m1', 1],
        ['host-m2', 2],
        ['host-w1', 'the node has not responded in time'],
        ['host-w2', 'the node is down'],
      ],
    )
    assert.equal((await m1.askAll(ANY, {}, { onlyManagers: true })).length, 2)
  })

  test('asking all nodes names the leader if that does not list them', async (t) => {
    const { cluster, m1 } = await start(t)
    cluster.isLeaderSilent = true
    await assert.rejects(m1.askAll(ANY, {}, { timeoutMs: 10 }), { class: 'unavailable', code: 'leader-late' })
  })

  test('a node whose port is taken uses another one, and logs that', async (t) => {
    const { cluster, w1 } = await start(t)
    const warnings: object[] = []
    const requested = Number(w1.address.split(':')[1])
    const logger = { ...silentLogger, warn: (facts: object) => void warnings.push(facts) }
    const port = Number((await cluster.add('w3', 'worker', { port: requested, logger })).address.split(':')[1])
    assert.notEqual(port, requested)
    assert.deepEqual(warnings, [{ requested, port }])
  })
})

const WAYS = [
  { way: 'a direct connection', from: 'w2', at: undefined },
  { way: "a manager's own relay", from: 'm1', at: 'closed' },
  { way: 'a relay between two workers', from: 'w2', at: 'closed' },
  { way: 'a relay, because the address does not respond', from: 'w2', at: 'silent' },
] as const

for (const { way, from, at } of WAYS) {
  describe(`streams over ${way}`, () => {
    async function connected(t: TestContext): Promise<{ client: Untyped; server: Untyped }> {
      const nodes = await start(t)
      const silent = createServer((socket) => socket.on('error', () => undefined).resume())
      const peerAddress = at === 'silent' ? await listen(t, silent) : '127.0.0.1:1'
      if (at !== undefined) await nodes.cluster.change('w1', { peerAddress })
      await whenReachable(nodes[from], 'w1')
      return { client: nodes[from], server: nodes.w1 }
    }

    test(`over ${way}, concurrent streams deliver all data and name the real caller`, async (t) => {
      const { client, server } = await connected(t)
      const data = randomBytes(4 << 20)
      const hash = (bytes: Buffer): string => createHash('sha256').update(bytes).digest('hex')
      server.onStream(ANY, async (request, { caller, accept }) => {
        const socket = accept()
        const received = await buffer(socket.iterator({ destroyOnReturn: false }))
        socket.write(`${caller.nodeId} ${String(request)} ${hash(received)} `)
        socket.write(data.toString('hex'))
      })
      const transfer = async (index: number): Promise<void> => {
        const response = await text((await client.stream('w1', ANY, index)).end(data))
        assert.ok(response === `${from} ${index} ${hash(data)} ${data.toString('hex')}`, response.slice(0, 80))
      }
      await Promise.all([1, 2, 3, 4].map(transfer))
    })

    test(`over ${way}, a stream that nobody reads does not delay calls, and ends with its caller`, async (t) => {
      const { client, server } = await connected(t)
      const ended = Promise.withResolvers<unknown>()
      server.onCall(ANY, async () => 'alive')
      server.onStream(ANY, async (_request, { accept, signal }) => {
        accept().write(Buffer.alloc(64 << 20))
        ended.resolve(await once(signal, 'abort'))
      })
      const stop = new AbortController()
      await client.stream('w1', ANY, {}, { signal: stop.signal })
      assert.equal(await client.call('w1', ANY, {}), 'alive')
      stop.abort()
      await ended.promise
    })

    test(`over ${way}, a stream ends when the other node stops`, async (t) => {
      const { client, server } = await connected(t)
      server.onStream(ANY, (_request, { accept }) => closed(accept()))
      const socket = await client.stream('w1', ANY, {})
      await server.stop()
      await closed(socket)
      socket.destroy()
    })
  })
}

test('a node that cannot be dialled stays reachable after one manager stops', async (t) => {
  const { cluster, m1, w1, w2 } = await start(t)
  w1.onCall(ANY, async () => 'here')
  await cluster.change('w1', { peerAddress: '127.0.0.1:1' })
  await whenReachable(w2, 'w1')
  await m1.stop()
  await whenReachable(w2, 'w1')
  assert.equal(await w2.call('w1', ANY, {}), 'here')
})

test('a node that is slow with its handshake gets no second one through a relay', async (t) => {
  const { cluster, w1, w2 } = await start(t)
  await whenReachable(w2, 'w1')
  let hasReplied = false
  const slow = createServer((socket) => {
    void sleep(systemClock(), 1_500).then(() => {
      const node = connect(Number(w1.address.split(':').at(-1)), '127.0.0.1').once('data', () => (hasReplied = true))
      pipeline(socket, node, socket, () => undefined)
    })
  })
  await cluster.change('w1', { peerAddress: await listen(t, slow) })
  w1.onCall(ANY, async () => hasReplied)
  assert.equal(await w2.call('w1', ANY, {}), true)
})

test("the kernel's round trip can be read from a TLS connection, and is 0 after it has closed", async (t) => {
  const socket = await (await start(t)).m1.connectHttp('w1')
  assert.ok(roundTripMs(socket) > 0)
  assert.equal(roundTripMs(socket.destroy()), 0)
})

test('a worker can have only 64 connections through one manager', async (t) => {
  const { cluster, m1, m2, w1, w2 } = await start(t)
  await m2.stop()
  await cluster.change('w1', { peerAddress: '127.0.0.1:1' })
  await whenReachable(m1, 'w1')
  w1.onStream(ANY, (_request, { accept }) => closed(accept()))
  const streams: Socket[] = []
  t.after(() => streams.forEach((socket) => socket.destroy()))
  while (streams.length < 64) streams.push(await w2.stream('w1', ANY, {}))
  await assert.rejects(w2.stream('m1', 'relay.connect', 'w1'), { code: 'relay-busy' })
})
