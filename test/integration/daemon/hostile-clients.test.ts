/** With slow, vanished, numerous or malicious clients, the daemon keeps serving and stays within its memory limits. */
import assert from 'node:assert/strict'
import { type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { after, before, test } from 'node:test'
import { API_LIMITS } from '../../../src/api/server.ts'
import { systemErrorCode } from '../../../src/shared/base/errors.ts'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'

const machine = new Machine('h')
/** TCP port of the API in the machine's namespace. */
const PORT = 2375
const daemon = machine.daemon(['--host', `tcp://127.0.0.1:${PORT}`, '--host', `unix://${machine.directory}/one.sock`])
/** The daemon's limit for concurrent connections (src/api/server.ts). */
const MOST_CONNECTIONS = API_LIMITS.connections
/** Extra memory that a client that does not read may cost the daemon. It includes the normal variation of the heap. */
const ALLOWED_MIB = 96

before(async () => {
  await daemon.start()
  await daemon.importBox(['sh', 'yes', 'head', 'sleep'])
})
after(() => machine.remove())

/** Opens a connection that sends `text` and does not read. */
async function client(text: string): Promise<Socket> {
  const socket = connect(daemon.socket)
  socket.on('error', () => socket.destroy())
  await once(socket, 'connect')
  socket.pause()
  if (text !== '') socket.write(text)
  return socket
}

/** Sends raw bytes and returns the response, or '' if the connection was closed. */
async function raw(text: string | Buffer, { end = false } = {}): Promise<string> {
  const socket = connect(daemon.socket)
  let response = ''
  socket.on('data', (chunk: Buffer) => {
    response += chunk.toString('latin1')
    // Only the headers matter, and the connection may stay open.
    if (response.includes('\r\n\r\n')) socket.end()
  })
  socket.on('error', () => socket.destroy())
  socket.write(text)
  if (end) socket.end()
  await once(socket, 'close')
  return response
}

/** Starts a process that opens this many connections. Resolves when all are open. */
async function crowd(target: string | number, count: number): Promise<ChildProcess> {
  const script = `
    const { connect } = require('node:net')
    const open = () => new Promise((resolve) => connect(${JSON.stringify(target)}).once('connect', resolve).on('error', () => undefined).on('close', resolve))
    const all = async () => { for (let done = 0; done < ${count}; done += 100) await Promise.all(Array.from({ length: 100 }, open)) }
    all().then(() => console.log('ready'))
    setInterval(() => undefined, 1 << 30)`
  const child = machine.spawn(process.execPath, '-e', script)
  if (child.stdout !== null) await once(child.stdout, 'data')
  return child
}

const openFiles = (): number => readdirSync(`/proc/${daemon.pid}/fd`).length

const serves = async (): Promise<void> => assert.equal((await daemon.call('GET', '/_ping')).text, 'OK')

/** Retries on EAGAIN, which clients get while the kernel's accept queue is full. Any other error fails immediately. */
async function servesOnceQueued(): Promise<void> {
  const { error } = await eventually('a place in the queue', () =>
    serves().then(
      () => ({ error: undefined }),
      (error: unknown) => (systemErrorCode(error) === 'EAGAIN' ? undefined : { error }),
    ),
  )
  assert.ifError(error)
}

test('a client that does not read events is cut off, and the others get theirs', async () => {
  const before = daemon.residentMiB()
  const stuck = await client('GET /events HTTP/1.1\r\nHost: e\r\n\r\n')
  await eventually(
    'the subscription',
    async () => (await daemon.call('GET', '/info')).json<{ NEventsListener: number }>().NEventsListener === 1,
  )
  const labels = Object.fromEntries(Array.from({ length: 40 }, (_none, index) => [`label${index}`, 'x'.repeat(100)]))
  const { Id } = (await daemon.call('POST', '/containers/create', { Image: 'box:1', Labels: labels })).json<{
    Id: string
  }>()
  for (let round = 0; round < 400; round += 1) await daemon.call('POST', `/containers/${Id}/rename?name=name${round}`)
  assert.ok(daemon.residentMiB() - before < ALLOWED_MIB, `${before} MiB before, ${daemon.residentMiB()} after`)
  stuck.destroy()
  await eventually(
    'the end of the subscription',
    async () => (await daemon.call('GET', '/info')).json<{ NEventsListener: number }>().NEventsListener === 0,
  )
  await serves()
})

for (const [place, target] of [
  ['the unix socket', daemon.socket],
  ['TCP', PORT],
] as const) {
  test(`10,000 idle connections on ${place} do not block the API`, async () => {
    const before = daemon.residentMiB()
    const files = openFiles()
    const streams = await client('GET /events HTTP/1.1\r\nHost: e\r\n\r\n')
    await eventually(
      'the subscription',
      async () => (await daemon.call('GET', '/info')).json<{ NEventsListener: number }>().NEventsListener === 1,
    )
    // Use separate processes in the daemon's namespace, because each process has a limit on open files.
    const crowds = await Promise.all(Array.from({ length: 4 }, () => crowd(target, 2_500)))
    await servesOnceQueued()
    assert.ok(openFiles() - files < MOST_CONNECTIONS + 100, `${openFiles() - files} files more`)
    assert.ok(daemon.residentMiB() - before < ALLOWED_MIB, `${before} MiB before, ${daemon.residentMiB()} after`)
    assert.equal(streams.readyState, 'open')
    for (const each of crowds) each.kill('SIGKILL')
    streams.destroy()
    await eventually(
      'the connections to be gone',
      async () => openFiles() < files + 100 || Promise.reject(new Error(`${openFiles()} open files`)),
    )
    await serves()
  })
}

const long = 'x'.repeat(64 * 1024)
for (const [sentence, request, response] of [
  ['a head of 64 KiB', `GET /_ping HTTP/1.1\r\nHost: e\r\nX-Long: ${long}\r\n\r\n`, /^HTTP\/1\.1 431 [^]*16 KiB/],
  ['a URL of 64 KiB', `GET /containers/json?x=${long} HTTP/1.1\r\nHost: e\r\n\r\n`, /^HTTP\/1\.1 (414|431) /],
  ['what is no HTTP', '\x16\x03\x01\x02\x00\x01\x00\x01\xfc\r\n\r\n', /^HTTP\/1\.1 400 /],
  [
    'a length that is no number',
    'POST /volumes/create HTTP/1.1\r\nHost: e\r\nContent-Length: many\r\n\r\n',
    /^HTTP\/1\.1 400 /,
  ],
  [
    'two lengths that differ',
    'POST /volumes/create HTTP/1.1\r\nHost: e\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\n{}',
    /^HTTP\/1\.1 400 /,
  ],
  [
    'a length and chunks',
    'POST /volumes/create HTTP/1.1\r\nHost: e\r\nContent-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n',
    /^HTTP\/1\.1 400 /,
  ],
  ['a path that is no URL', 'GET //[ HTTP/1.1\r\nHost: e\r\n\r\n', /^HTTP\/1\.1 (400|404) /],
  ['a malformed escape', 'GET /containers/%zz/json HTTP/1.1\r\nHost: e\r\n\r\n', /^HTTP\/1\.1 (400|404) /],
  ['a method that there is not', 'BREW /_ping HTTP/1.1\r\nHost: e\r\n\r\n', /^HTTP\/1\.1 (400|404|405) /],
  ['a malformed HTTP/2 preface', 'PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n', /^HTTP\/1\.1 400 /],
  [
    'an upgrade whose length is a lie',
    'POST /containers/none/attach HTTP/1.1\r\nHost: e\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: -5\r\n\r\n',
    /^HTTP\/1\.1 4\d\d |^$/,
  ],
] as const) {
  test(`${sentence} is refused`, async () => {
    assert.match(await raw(request), response)
    await serves()
  })
}

test('a body that is cut in half creates nothing', async () => {
  assert.doesNotMatch(
    await raw(
      'POST /volumes/create HTTP/1.1\r\nHost: e\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{"Name":"half"',
      { end: true },
    ),
    /^HTTP\/1\.1 2/,
  )
  assert.equal((await daemon.call('GET', '/volumes/half')).status, 404)
  await serves()
})

test('bytes beyond the declared body length are not treated as another request', async () => {
  const response = await raw(
    'POST /volumes/create HTTP/1.1\r\nHost: e\r\nContent-Type: application/json\r\nContent-Length: 16\r\n\r\n{"Name":"whole"}{"Name":"rest"}',
  )
  assert.match(response, /^HTTP\/1\.1 (201|400) /)
  assert.equal((await daemon.call('GET', '/volumes/rest')).status, 404)
  await serves()
})

test('an archive that stops in the middle is not an image', async () => {
  const stopped = await client(
    'POST /images/load HTTP/1.1\r\nHost: e\r\nContent-Type: application/x-tar\r\nContent-Length: 1000000\r\n\r\nnot a tar',
  )
  stopped.destroy()
  const images = async (): Promise<number> => (await daemon.call('GET', '/images/json')).json<unknown[]>().length
  assert.equal(await images(), 1)
  await serves()
})

test('an attached client that reads nothing does not stop the container for others', async () => {
  const { Id } = (await daemon.call('POST', '/containers/create', { Image: 'box:1', Cmd: ['sleep', '1000'] })).json<{
    Id: string
  }>()
  await daemon.call('POST', `/containers/${Id}/start`)
  const attached = await client(
    `POST /containers/${Id}/attach?stream=1&stdout=1 HTTP/1.1\r\nHost: e\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n`,
  )
  const watching = await client(`GET /containers/${Id}/stats HTTP/1.1\r\nHost: e\r\n\r\n`)
  assert.equal((await daemon.call('GET', `/containers/${Id}/json`)).status, 200)
  attached.destroy()
  watching.destroy()
  assert.equal((await daemon.call('DELETE', `/containers/${Id}?force=1`)).status, 204)
})
