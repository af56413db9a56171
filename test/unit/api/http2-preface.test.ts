import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { connect, createServer as createHttp2Server } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import type { ApiRoute } from '../../../src/api/route.ts'
import { createApiServer } from '../../../src/api/server.ts'
import { permissionDenied } from '../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { createFaults } from '../../kit/basics.ts'

/** Starts an API whose `/grpc` echoes, and connects to it with HTTP/2. */
async function connected(t: TestContext, admit: () => void) {
  const echo = createHttp2Server((request, response) => request.pipe(response))
  const route: ApiRoute = {
    method: 'POST',
    path: '/grpc',
    role: 'admin',
    takesOver: true,
    handle: async (ctx) => void echo.emit('connection', ctx.hijack('')),
  }
  const api = createApiServer({ routes: [route], logger: silentLogger, faults: createFaults() }, { version: '0' })
  const server = createServer({ connectionsCheckingInterval: 10 })
  api.serve(server, { admit })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const session = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`).on('error', () => undefined)
  t.after(() => {
    session.destroy()
    server.close().closeAllConnections()
  })
  return { server, call: (body: string) => text(session.request({ ':method': 'POST' }).end(body)) }
}

test("a connection with HTTP/2 outlasts the timeout for HTTP/1's headers", async (t) => {
  const { server, call } = await connected(t, () => undefined)
  assert.equal(await call('first'), 'first')
  server.headersTimeout = 1
  await once(server, 'clientError')
  assert.equal((await call('x'.repeat(1_000_000))).length, 1_000_000)
})

test('a client without permission cannot use HTTP/2 either', async (t) => {
  const { call } = await connected(t, () => {
    throw permissionDenied('denied', 'not allowed')
  })
  await assert.rejects(call('secret'))
})
