/** Chunked uploads, which the API reads from the socket itself. */
import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import { createServer } from 'node:http'
import { connect, type AddressInfo, type Socket } from 'node:net'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { test, type TestContext } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import fc from 'fast-check'
import { ChunkedDecoder } from '../../../src/api/chunked-decoder.ts'
import type { ApiRoute } from '../../../src/api/route.ts'
import { createApiServer, type ApiLimits } from '../../../src/api/server.ts'
import { hasCode, notFound } from '../../../src/base/errors.ts'
import { silentLogger } from '../../../src/base/logger.ts'

const MIB = 1 << 20
const END = '0\r\n\r\n'
const seen = new EventEmitter()

const upload = (path: string, handle: ApiRoute['handle']): ApiRoute => ({ method: 'PUT', path, uploads: true, handle })
const routes = [
  upload('/hash', async (ctx) => {
    const hash = createHash('sha256')
    let queued = 0
    for await (const chunk of ctx.bodyStream.on('error', (error) => seen.emit('failed', error))) {
      hash.update(chunk as Buffer)
      queued = Math.max(queued, (chunk as Buffer).length + ctx.bodyStream.readableLength)
      seen.emit('data')
      for (let turn = 0; turn < 20; turn += 1) await setImmediate()
    }
    ctx.json(200, { digest: hash.digest('hex'), queued })
  }),
  upload('/refuse', () => Promise.reject(notFound('nobody', 'nobody is here'))),
  upload('/talk', async (ctx) => {
    await text(ctx.bodyStream)
    await pipeline(Readable.from(Array.from({ length: 8 }, () => '.'.repeat(MIB))), ctx.stream(200, 'text/plain'))
  }),
  upload('/wait', async (ctx) => {
    await text(ctx.bodyStream)
    ctx.signal.addEventListener('abort', () => seen.emit('aborted'))
    seen.emit('waiting')
  }),
]

const head = (path: string): string => `PUT ${path} HTTP/1.1\r\nHost: e\r\nTransfer-Encoding: chunked\r\n\r\n`
const chunk = (data: Uint8Array): Buffer =>
  Buffer.concat([Buffer.from(`${data.length.toString(16)}\r\n`), data, Buffer.from('\r\n')])

async function send(t: TestContext, first: string, limits: Partial<ApiLimits> = {}): Promise<Socket> {
  const api = createApiServer({ routes, logger: silentLogger }, { version: '1', limits })
  const server = createServer(api.httpOptions)
  api.serve(server)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const socket = connect({ port: (server.address() as AddressInfo).port, host: '127.0.0.1', allowHalfOpen: true })
  t.after(async () => {
    socket.destroy()
    await once(server.close(), 'close')
  })
  socket.write(first)
  return socket
}

test('the decoder returns the data, wherever the bytes are divided', () => {
  const parts = fc.array(fc.uint8Array({ minLength: 1, maxLength: 40 }))
  fc.assert(
    fc.property(parts, fc.infiniteStream(fc.integer({ min: 1, max: 60 })), (data, sizes) => {
      const wire = Buffer.concat([...data.map(chunk), Buffer.from('00;a=b\r\nSum: 1\r\n\r\nGET / HTTP/1.1\r\n')])
      const [decoder, buffer] = [new ChunkedDecoder(), Buffer.alloc(wire.length)]
      let end = 0
      for (let at = 0; at < wire.length;) {
        const length = wire.subarray(at, at + (sizes.next().value as number)).copy(buffer, end)
        end = decoder.decode(buffer, end, end + length)
        at += length
      }
      assert.deepEqual([buffer.subarray(0, end), decoder.isComplete], [Buffer.concat(data), true])
    }),
  )
})

for (const [what, body] of [
  ['a negative size', '-1\r\n'],
  ['a size that is too large', `${'f'.repeat(14)}\r\n`],
  ['a line without a carriage return', '1\na\r\n'],
  ['more data than its size', '1\r\nab\r\n'],
  ['an endless line', `1;${'a'.repeat(20_000)}`],
] as const)
  test(`a chunk with ${what} is refused`, async (t) => {
    assert.match(await text(await send(t, head('/hash') + body)), /^HTTP\/1\.1 400 [^]*malformed chunked encoding/)
  })

test('a large upload arrives unchanged, with back-pressure', async (t) => {
  const data = randomBytes(16 * MIB)
  const socket = await send(t, head('/hash'))
  for (let at = 0; at < data.length; at += 32_768) socket.write(chunk(data.subarray(at, at + 32_768)))
  socket.write(END)
  const reply = JSON.parse((await text(socket)).split('\r\n\r\n')[1] ?? '') as { digest: string; queued: number }
  assert.equal(reply.digest, createHash('sha256').update(data).digest('hex'))
  assert.ok(reply.queued <= 2 * MIB, `${reply.queued} bytes were queued`)
})

test('what follows an upload is not a request', async (t) => {
  const reply = await text(await send(t, head('/hash') + END + head('/refuse') + END))
  assert.match(reply, /^HTTP\/1\.1 200 [^]*Connection: close/)
  assert.doesNotMatch(reply, /404/)
})

test('a client that reads only after sending everything gets an early error', async (t) => {
  const socket = await send(t, head('/refuse'), { lingerMs: 60_000 })
  assert.ifError(await new Promise((resolve) => socket.write(chunk(Buffer.alloc(32 * MIB)), resolve)))
  assert.match(await text(socket), /^HTTP\/1\.1 404 [^]*nobody is here/)
})

test('a response can be larger than the buffers of the socket', async (t) => {
  assert.match((await text(await send(t, head('/talk') + END))).slice(-10), /\.\r\n0\r\n\r\n$/)
})

test('a stalled upload times out', async (t) => {
  const socket = await send(t, `${head('/hash')}5\r\nab`, { stallMs: 50 })
  assert.match(await text(socket), /timed out waiting for more of the request body/)
})

test('the route notices a client that leaves during the upload', async (t) => {
  const socket = await send(t, `${head('/hash')}5\r\nab`)
  await once(seen, 'data')
  socket.destroy()
  assert.ok(hasCode((await once(seen, 'failed'))[0], 'body-cut'))
})

test('the route notices a client that leaves after the upload', async (t) => {
  const socket = await send(t, head('/wait') + END)
  await once(seen, 'waiting')
  socket.destroy()
  await once(seen, 'aborted')
})
