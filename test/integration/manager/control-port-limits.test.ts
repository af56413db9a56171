/** Limits of the control port for one peer. A flood is disconnected or throttled, and other peers are still served. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { after, before, describe, test } from 'node:test'
import { connect as tlsConnect, type TLSSocket } from 'node:tls'
import { Metadata } from '@grpc/grpc-js'
import { CAService } from '../../../proto/gen/ca.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { systemRandom } from '../../../src/shared/base/ids.ts'
import { silentLogger, type Logger } from '../../../src/shared/base/logger.ts'
import { createRequest, createRoot, rootSigner, type RootMaterial } from '../../../src/manager/ca/authority.ts'
import {
  callUnary,
  ControlServer,
  mount,
  openManagerChannel,
  RotatingCredentials,
  type NodeCredentials,
} from '../../../src/manager/rpc/index.ts'
import { MAX_CONNECTIONS_PER_NODE } from '../../../src/manager/rpc/limits.ts'
import { MAX_STRANGERS } from '../../../src/shared/peer/limits.ts'
import { createFaults } from '../../kit/basics.ts'
import {
  frame,
  FrameType,
  grpcCall,
  headerBlock,
  ping,
  PREFACE,
  resetStream,
  Setting,
  settings,
  settingsAck,
} from '../../kit/http2-frames.ts'

const HOST = '127.0.0.1'
const STATUS = '/essaim.v1.CA/GetCertificateStatus'
/** The reply of `GetRootCACertificate` in these tests. It has nearly the maximum size. */
const LARGE_REPLY = 'x'.repeat(3 << 20)
/** Timeout on a busy machine. */
const TIMEOUT_MS = 60_000

describe('the control port', () => {
  const warnings: string[] = []
  const logger: Logger = { ...silentLogger, warn: (facts) => void warnings.push(JSON.stringify(facts)) }
  const opened: Socket[] = []
  let root: RootMaterial
  let server: ControlServer
  let worker: NodeCredentials
  let other: NodeCredentials

  before(async () => {
    root = await createRoot({ random: systemRandom }, Date.now())
    const manager = await issue('manager', 'm1')
    worker = await issue('worker', 'w1')
    other = await issue('worker', 'w2')
    server = new ControlServer(
      {
        credentials: new RotatingCredentials(manager),
        clock: systemClock({ keepAlive: false }),
        logger,
        faults: createFaults(),
        leaderProxy: { serve: () => Promise.reject(new Error('nothing here is for the leader')) } as never,
        services: [
          mount(CAService, {
            getRootCaCertificate: async () => ({ rootCaPem: LARGE_REPLY, timeMs: 0 }),
            issueCertificate: () => Promise.reject(new Error('not asked for here')),
            getCertificateStatus: async () => ({
              role: 0,
              rootCaPem: '',
              managers: undefined,
              recoveredAtMs: 0,
            }),
          }),
        ],
        isRemoved: () => false,
        roleOf: () => undefined,
      },
      { host: HOST, port: 0, clusterId: 'c1' },
    )
    await server.start()
  })
  after(async () => {
    for (const socket of opened) socket.destroy()
    await server.stop()
  })

  async function issue(role: 'worker' | 'manager', nodeId: string): Promise<NodeCredentials> {
    const signer = await rootSigner({ random: systemRandom, nowMs: () => Date.now() }, root)
    const { csrPem, privateKeyPem } = await createRequest()
    return {
      ca: root.certificatePem,
      certificate: await signer.sign(csrPem, { nodeId, role, clusterId: 'c1' }, 3_600_000),
      privateKey: privateKeyPem,
    }
  }

  /** Opens a TLS connection without starting HTTP/2. */
  async function dial(as?: NodeCredentials): Promise<TLSSocket> {
    const own = as === undefined ? {} : { cert: as.certificate, key: as.privateKey }
    const socket = tlsConnect({
      port: server.port,
      host: HOST,
      rejectUnauthorized: false,
      ALPNProtocols: ['h2'],
      ...own,
    })
    opened.push(socket)
    socket.on('error', () => undefined)
    await once(socket, 'secureConnect')
    return socket
  }

  /** Asserts that another node's call succeeds on a new connection. */
  async function isServed(): Promise<void> {
    const channel = openManagerChannel(`${HOST}:${server.port}`, other)
    try {
      await callUnary(channel, CAService.getCertificateStatus, {}, { timeoutMs: TIMEOUT_MS })
    } finally {
      channel.close()
    }
  }

  /** `once` would reject on the expected reset. */
  const drained = (socket: Socket): Promise<void> => new Promise((resolve) => socket.once('drain', resolve))

  const cut = async (socket: Socket): Promise<void> => {
    socket.resume()
    if (!socket.closed) await new Promise((resolve) => socket.once('close', resolve))
  }

  const FLOODS: readonly { readonly name: string; readonly frames: () => readonly Buffer[]; readonly times: number }[] =
    [
      {
        name: 'the control port survives streams that are begun and reset',
        times: 5_000,
        frames: (() => {
          let stream = -1
          return () => [grpcCall((stream += 2), STATUS, Buffer.alloc(0))[0] ?? Buffer.alloc(0), resetStream(stream)]
        })(),
      },
      {
        name: 'headers without end',
        times: 64,
        frames: (() => {
          let first = true
          return () => {
            const part = headerBlock([['x', 'y'.repeat(16_000)]])
            const sent = frame(first ? FrameType.headers : FrameType.continuation, 0, 1, part)
            first = false
            return [sent]
          }
        })(),
      },
      {
        name: 'the control port survives frames larger than may be',
        times: 1,
        frames: () => [frame(FrameType.data, 0, 1, Buffer.alloc(1 << 20))],
      },
      {
        name: 'the control port survives a window that overflows',
        times: 1,
        frames: () => [
          frame(FrameType.windowUpdate, 0, 0, Buffer.from([0x7f, 0xff, 0xff, 0xff])),
          frame(FrameType.windowUpdate, 0, 0, Buffer.from([0x7f, 0xff, 0xff, 0xff])),
        ],
      },
    ]
  for (const { name, frames, times } of FLOODS) {
    test(`the control port ends a connection that sends ${name}`, async () => {
      const socket = await dial(worker)
      socket.write(Buffer.concat([PREFACE, settings()]))
      for (let each = 0; each < times && !socket.destroyed; each += 1) for (const part of frames()) socket.write(part)
      await cut(socket)
      await isServed()
    })
  }

  test('the control port ends a connection that sends pings and settings and takes no responses', async () => {
    for (const one of [ping(), settings([[Setting.headerTableSize, 4_096]])]) {
      const socket = await dial(worker)
      socket.pause()
      socket.write(Buffer.concat([PREFACE, settings()]))
      const many = Buffer.concat(Array.from({ length: 4_096 }, () => one))
      const closed = new Promise<void>((resolve) => socket.once('close', () => resolve()))
      // Cause more responses than the kernel can buffer.
      for (let each = 0; each < 400 && !socket.destroyed; each += 1)
        if (!socket.write(many)) await Promise.race([drained(socket), closed])
      socket.resume()
      await closed
    }
    await isServed()
  })

  test('the control port limits the memory for a connection that does not read replies', async () => {
    const socket = await dial(worker)
    socket.write(Buffer.concat([PREFACE, settings([[Setting.initialWindowSize, 0]]), settingsAck()]))
    socket.resume()
    const before = process.memoryUsage().rss
    for (let call = 0; call < 200 && !socket.destroyed; call += 1) {
      for (const part of grpcCall(call * 2 + 1, '/essaim.v1.CA/GetRootCACertificate', Buffer.alloc(0)))
        socket.write(part)
      // Each reply waits for a window that never opens.
      if (call % 20 === 0) await isServed()
    }
    await isServed()
    // 200 replies of 3 MiB would take 600 MiB. The figure includes the other work of this process.
    assert.ok(process.memoryUsage().rss - before < 400 << 20, `${(process.memoryUsage().rss - before) >> 20} MiB`)
    socket.destroy()
  })

  test('the control port limits the connections per node, and closes the oldest', async () => {
    const first = await dial(worker)
    first.resume()
    const gone = once(first, 'close', { signal: AbortSignal.timeout(TIMEOUT_MS) })
    const rest = []
    for (let each = 0; each < MAX_CONNECTIONS_PER_NODE; each += 1) rest.push(await dial(worker))
    await gone
    await isServed()
    assert.ok(warnings.some((line) => line.includes('too many connections of node w1')))
    for (const socket of rest) socket.destroy()
  })

  test('the control port serves nodes while another address opens idle connections', async () => {
    const silent = Array.from({ length: MAX_STRANGERS + 40 }, () =>
      connect(server.port, HOST).on('error', () => undefined),
    )
    opened.push(...silent)
    await Promise.all(silent.map((socket) => once(socket, 'connect')))
    await isServed()
    assert.ok(warnings.some((line) => line.includes('too many connections without authentication')))
    for (const socket of silent) socket.destroy()
  })

  test('the control port limits the logging of repeated refusals', async () => {
    const channel = openManagerChannel(`${HOST}:${server.port}`, worker)
    const { length } = warnings
    try {
      const forbidden = { ...CAService.getCertificateStatus, path: '/essaim.v1.CA/IssueCertificate' }
      for (let each = 0; each < 30; each += 1)
        await assert.rejects(callUnary(channel, forbidden, {}, { timeoutMs: TIMEOUT_MS }))
    } finally {
      channel.close()
    }
    assert.ok(warnings.length - length <= 4, String(warnings.length - length))
  })

  test('the control port limits the size of headers', async () => {
    const ask = async (bytes: number): Promise<unknown> => {
      const channel = openManagerChannel(`${HOST}:${server.port}`, worker)
      const metadata = new Metadata()
      metadata.set('x-long', 'y'.repeat(bytes))
      return callUnary(channel, CAService.getCertificateStatus, {}, { timeoutMs: TIMEOUT_MS, metadata }).finally(() =>
        channel.close(),
      )
    }
    await ask(8_000)
    await assert.rejects(ask(200_000))
    await isServed()
  })
})
