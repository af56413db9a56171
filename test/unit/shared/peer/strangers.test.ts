/** The limits of connections that have not authenticated themselves, on real sockets. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { IncomingMessage } from 'node:http'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { test, type TestContext } from 'node:test'
import { silentLogger, type Logger } from '../../../../src/shared/base/logger.ts'
import { MAX_STRANGER_BYTES, STRANGER_CHECK_MS, STRANGER_LIFE_MS } from '../../../../src/shared/peer/limits.ts'
import { Strangers } from '../../../../src/shared/peer/strangers.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

async function openPort(t: TestContext, maxConnections = 8) {
  const clock = new ManualClock()
  const warnings: unknown[] = []
  const logger: Logger = { ...silentLogger, warn: (facts) => void warnings.push(facts) }
  const strangers = new Strangers({ clock, logger }, { name: 'test port', maxConnections })
  const server = createServer((socket) => strangers.add(socket.on('error', () => undefined)))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => void server.close())
  /** Returns the server's end of a new connection, when it has read `bytes`. */
  const visit = async (localAddress: string, bytes = 0): Promise<Socket> => {
    const client = connect({ host: '127.0.0.1', port: (server.address() as AddressInfo).port, localAddress })
    t.after(() => client.destroy())
    client.on('error', () => undefined).write(Buffer.alloc(bytes))
    const [socket] = (await once(server, 'connection')) as [Socket]
    while (socket.resume().bytesRead < bytes) await once(socket, 'data')
    return socket
  }
  return { clock, warnings, strangers, visit }
}

test('a stranger that sends too much loses its connection, and the log names it', async (t) => {
  const { clock, warnings, visit } = await openPort(t)
  const modest = await visit('127.0.0.2', MAX_STRANGER_BYTES)
  const greedy = await visit('127.0.0.3', MAX_STRANGER_BYTES + 1)
  await clock.advance(STRANGER_CHECK_MS)
  assert.deepEqual([modest.destroyed, greedy.destroyed], [false, true])
  assert.deepEqual(warnings, [{ address: '127.0.0.3', reason: 'too much data without authentication' }])
})

test('an idle stranger loses its connection, and a port without strangers has no timer', async (t) => {
  const { clock, visit } = await openPort(t)
  const idle = await visit('127.0.0.2')
  clock.stall(STRANGER_LIFE_MS + 1)
  await Promise.all([once(idle, 'close'), clock.advance(0)])
  await clock.advance(STRANGER_CHECK_MS)
  assert.equal(clock.pending, 0)
})

test('a client that has authenticated itself has no limits', async (t) => {
  const { clock, strangers, visit } = await openPort(t, 1)
  const node = await visit('127.0.0.2', 2 * MAX_STRANGER_BYTES)
  strangers.known(node)
  await visit('127.0.0.2')
  clock.stall(STRANGER_LIFE_MS + 1)
  await clock.advance(0)
  assert.equal(node.destroyed, false)
})

test('a full port still accepts a newcomer from the address of the flood', async (t) => {
  const { warnings, visit } = await openPort(t, 3)
  const sockets = []
  for (const address of ['127.0.0.2', '127.0.0.3', '127.0.0.3', '127.0.0.3']) sockets.push(await visit(address))
  assert.deepEqual(
    sockets.map(({ destroyed }) => destroyed),
    [false, true, false, false],
  )
  assert.deepEqual(warnings, [{ address: '127.0.0.3', reason: 'too many connections without authentication' }])
})

test('a stranger loses its connection at a second or a chunked HTTP request', async (t) => {
  const { strangers, visit } = await openPort(t)
  const pipelined = new IncomingMessage(await visit('127.0.0.2'))
  assert.deepEqual([strangers.takesRequest(pipelined), pipelined.socket.destroyed], [true, false])
  assert.deepEqual([strangers.takesRequest(pipelined), pipelined.socket.destroyed], [false, true])
  const chunked = new IncomingMessage(await visit('127.0.0.2'))
  chunked.headers = { 'transfer-encoding': 'chunked' }
  assert.deepEqual([strangers.takesRequest(chunked), chunked.socket.destroyed], [false, true])
})

test('a stranger with a new address for each connection does not fill the log', async (t) => {
  const { warnings, strangers } = await openPort(t)
  for (let host = 0; host < 1_000; host += 1) strangers.logRefusal(`2001:db8::${host}`, 'no certificate')
  assert.equal(warnings.length, 100)
})
