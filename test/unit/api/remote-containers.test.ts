/** What a manager passes on from the node of a container, which may be hostile. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { withForwarding, type RemoteResponse } from '../../../src/api/routes/remote-containers.ts'
import { createApiServer } from '../../../src/api/server.ts'
import { notFound } from '../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { createFaults } from '../../kit/basics.ts'

test("another node cannot serve a web page from this node's API", async (t) => {
  const ask = (): Promise<RemoteResponse> =>
    Promise.resolve({
      status: 200,
      headers: { 'content-type': 'text/html' },
      upgraded: undefined,
      body: Readable.from([Buffer.from('<script></script>')]),
    })
  const routes = withForwarding(
    [
      {
        method: 'GET',
        role: 'admin' as const,
        path: '/containers/{id}/json',
        handle: () => assert.fail('the container is not here'),
      },
    ],
    {
      inspectBriefly: () => Promise.reject(notFound('no-such-container', 'not here')),
      list: () => Promise.resolve([]),
    },
    { find: () => Promise.resolve({ container: 'c', isOfService: false, engine: { ask } }), listOwnNamed: () => [] },
  )
  const api = createApiServer({ routes, logger: silentLogger, faults: createFaults() }, { version: '1' })
  const server = createServer()
  api.serve(server)
  t.after(() => server.close().closeAllConnections())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { headers } = await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}/containers/web/json`)
  assert.equal(headers.get('content-type'), 'application/json')
})
