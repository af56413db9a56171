/** What a client without a certificate can do on the control port. TLS and HTTP/2 are real. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect as connectHttp2, type ClientHttp2Session, type OutgoingHttpHeaders } from 'node:http2'
import { test, type TestContext } from 'node:test'
import { connect as connectTls } from 'node:tls'
import { gzipSync } from 'node:zlib'
import { status } from '@grpc/grpc-js'
import { CAService, IssuedCertificate } from '../../../../proto/gen/ca.ts'
import { createRoot } from '../../../../src/manager/ca/authority.ts'
import {
  callUnary,
  ControlServer,
  mount,
  openManagerChannel,
  RotatingCredentials,
  type LeaderProxy,
} from '../../../../src/manager/rpc/index.ts'
import { ANONYMOUS_BURST, MAX_ANONYMOUS_CALLS } from '../../../../src/manager/rpc/limits.ts'
import { systemClock, type Clock } from '../../../../src/shared/base/clock.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { silentLogger, type Logger } from '../../../../src/shared/base/logger.ts'
import { STRANGER_GRPC_FLOODS } from '../../../fuzz/floods.ts'
import { createFaults } from '../../../kit/basics.ts'
import { grpcMessage } from '../../../kit/http2-frames.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { issueFor } from '../../../kit/node-certificates.ts'

const HOST = '127.0.0.1'
const JOIN = CAService.issueCertificate.path
const EMPTY = grpcMessage(Buffer.alloc(0))
const COMPRESSED = Buffer.concat([Buffer.of(1), grpcMessage(gzipSync('')).subarray(1)])
const GZIP = { 'grpc-encoding': 'gzip' }

async function openPort(t: TestContext, clock: Clock = new ManualClock()) {
  const root = await createRoot({ random: systemRandom }, Date.now())
  const life = { fromMs: Date.now() - 3_600_000, toMs: Date.now() + 3_600_000 }
  const issue = (role: 'manager' | 'worker') => issueFor(root, { nodeId: role, role, clusterId: 'c1' }, life)
  const warnings: string[] = []
  const errors: unknown[] = []
  const logger: Logger = {
    ...silentLogger,
    warn: (facts) => void warnings.push(JSON.stringify(facts)),
    error: (facts) => void errors.push(facts),
  }
  const issueCertificate = t.mock.fn(async () => IssuedCertificate.create({ nodeId: 'new' }))
  const serve: LeaderProxy['serve'] = (_method, _request, _call, serveHere) => serveHere()
  const server = new ControlServer(
    {
      credentials: new RotatingCredentials(await issue('manager')),
      clock,
      logger,
      faults: createFaults(),
      leaderProxy: { serve } as never,
      services: [
        mount(CAService, {
          getRootCaCertificate: async () => ({ rootCaPem: root.certificatePem, timeMs: 0 }),
          issueCertificate,
          getCertificateStatus: () => Promise.reject(new Error('strangers must not get here')),
        }),
      ],
      isRemoved: () => false,
      roleOf: () => 'worker',
    },
    { host: HOST, port: 0, clusterId: 'c1' },
  )
  await server.start()
  t.after(() => server.stop())
  const dial = (options = {}): ClientHttp2Session => {
    const session = connectHttp2(`https://${HOST}:${server.port}`, { rejectUnauthorized: false, ...options })
    t.after(() => session.destroy())
    return session.on('error', () => undefined)
  }
  const channel = openManagerChannel(`${HOST}:${server.port}`, {
    ca: root.certificatePem,
    certificate: '',
    privateKey: '',
  })
  t.after(() => channel.close())
  const getRoot = () => callUnary(channel, CAService.getRootCaCertificate, {}, { timeoutMs: 60_000 })
  return { port: server.port, warnings, errors, served: issueCertificate.mock, issue, dial, getRoot }
}

/** Returns the status of a call. Without a body, the request is never sent. */
function statusOf(session: ClientHttp2Session, path: string, body?: Buffer, headers: OutgoingHttpHeaders = {}) {
  const call = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc', ...headers })
  if (body !== undefined) call.end(body)
  return new Promise<number>((resolve, reject) => {
    const onHeaders = (received: OutgoingHttpHeaders): void => {
      if ('grpc-status' in received) resolve(Number(received['grpc-status']))
    }
    call.on('response', onHeaders).on('trailers', onHeaders).on('error', reject).resume()
  })
}

test('a stranger can join with one uncompressed message, and with nothing else', async (t) => {
  const { dial, served, warnings } = await openPort(t)
  const session = dial()
  const refused = [COMPRESSED, Buffer.concat([EMPTY, EMPTY]), Buffer.alloc(0), grpcMessage(Buffer.of(10, 99))]
  for (const body of refused) assert.equal(await statusOf(session, JOIN, body, GZIP), status.INVALID_ARGUMENT)
  assert.equal(served.callCount(), 0)
  assert.match(warnings.join(), /127\.0\.0\.1.*uncompressed message/)
  assert.equal(await statusOf(session, JOIN, EMPTY), status.OK)
  assert.equal(served.callCount(), 1)
})

test("a stranger's call of another method is refused before its request is sent", async (t) => {
  const session = (await openPort(t)).dial()
  assert.equal(await statusOf(session, CAService.getCertificateStatus.path), status.UNAUTHENTICATED)
  assert.equal(await statusOf(session, '/essaim.v1.CA/Newer'), status.UNIMPLEMENTED)
  assert.equal(await statusOf(session, '/docker.swarmkit.v1.CA/GetRootCACertificate'), status.FAILED_PRECONDITION)
})

test("a stranger's calls are counted before their requests are read, and the log names it", async (t) => {
  const { dial, warnings } = await openPort(t)
  for (let call = 0; call < ANONYMOUS_BURST; call += 1) await statusOf(dial(), JOIN, COMPRESSED)
  assert.equal(await statusOf(dial(), JOIN), status.RESOURCE_EXHAUSTED)
  assert.match(warnings.at(-1) ?? '', /127\.0\.0\.1.*too many requests/)
})

test("a stranger's connection ends after a few calls, and a client of gRPC opens another one", async (t) => {
  const { dial, getRoot } = await openPort(t)
  const session = dial()
  const closed = once(session, 'close')
  for (let call = 0; call < MAX_ANONYMOUS_CALLS; call += 1)
    assert.equal(await statusOf(session, JOIN, EMPTY), status.OK)
  await closed
  for (let call = 0; call < 3 * MAX_ANONYMOUS_CALLS; call += 1) await getRoot()
})

test('a worker cannot send compressed messages either', async (t) => {
  const { dial, issue, served } = await openPort(t)
  const { certificate, privateKey } = await issue('worker')
  const session = dial({ cert: certificate, key: privateKey })
  assert.equal(await statusOf(session, JOIN, COMPRESSED, GZIP), status.UNIMPLEMENTED)
  assert.equal(served.callCount(), 0)
  assert.equal(await statusOf(session, JOIN, EMPTY), status.OK)
})

test('every flood of frames loses its connection, and joining goes on', { timeout: 60_000 }, async (t) => {
  const { port, errors, getRoot } = await openPort(t, systemClock())
  const floods = STRANGER_GRPC_FLOODS.filter(({ name }) => name !== 'idle calls')
  await Promise.all(
    floods.map(async (flood) => {
      const socket = connectTls({ host: HOST, port, rejectUnauthorized: false, ALPNProtocols: ['h2'] })
      await once(socket, 'secureConnect')
      socket.on('error', () => undefined).resume()
      // Three times, because some floods are smaller than the limit.
      const parts = flood.parts()
      for (const part of [...parts, ...parts, ...parts]) socket.write(part)
      await new Promise((resolve) => socket.once('close', resolve))
    }),
  )
  await getRoot()
  assert.deepEqual(errors, [])
})
