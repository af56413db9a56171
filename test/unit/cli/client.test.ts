import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { createEngineClient } from '../../../src/cli/client.ts'
import { parseHost } from '../../../src/cli/endpoint.ts'

test("a call's signal also aborts the ping of a silent engine, but no other call", async () => {
  await using server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const client = createEngineClient(parseHost(`tcp://127.0.0.1:${port}`, undefined))
  const controller = new AbortController()
  const aborted = client.json('GET', '/info', { signal: controller.signal })
  const [, ping] = (await once(server, 'request')) as [IncomingMessage, ServerResponse]

  server.on('request', (_request, response) => response.end('{}'))
  const other = client.json('GET', '/info')
  controller.abort()
  // An open connection would keep the command from exiting.
  await Promise.all([assert.rejects(aborted, { name: 'AbortError' }), once(ping, 'close')])
  assert.deepEqual(await other, {})
})
