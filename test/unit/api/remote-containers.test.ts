/** What a manager passes on from the node of a container, which may be hostile. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { withForwarding, type RemoteResponse } from '../../../src/api/routes/remote-containers.ts'
import { createApiServer } from '../../../src/api/server.ts'
import type { RouteContext } from '../../../src/api/route.ts'
import type { ContainerSummary } from '../../../src/shared/api-types/containers.ts'
import { notFound } from '../../../src/shared/base/errors.ts'
import { matchesLabel } from '../../../src/shared/base/label-filter.ts'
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

test("a task's container is found by each of its names, and the others are described only for a part of an id", async () => {
  const containers = ['shop_web', 'shop_db'].map((service, index) => {
    const taskId = String(index).repeat(25)
    const Labels = {
      'com.docker.swarm.task.id': taskId,
      'com.docker.swarm.task.name': `${service}.1.${taskId}`,
      'com.docker.swarm.service.id': `s${index}`.padEnd(25, 'x'),
      'com.docker.swarm.service.name': service,
    }
    return { Id: `of ${service}`, State: 'running', Created: 0, Labels } as unknown as ContainerSummary
  })
  const find = async (id: string) => {
    const described = new Set<string>()
    const local: Parameters<typeof withForwarding>[1] = {
      inspectBriefly: () => Promise.reject(notFound('no-such-container', 'not here')),
      async list({ filters }) {
        const found = containers.filter(({ Labels }) =>
          filters.get('label')!.every((each) => matchesLabel(Labels, each)),
        )
        for (const { Id } of found) described.add(Id)
        return found
      },
    }
    const logs = { method: 'GET', role: 'admin', path: '/containers/{id}/logs', handle: async () => {} } as const
    const [route] = withForwarding([logs], local, { find: async () => undefined, listOwnNamed: () => [] })
    const ctx = { params: { id } } as unknown as RouteContext
    await route!.handle(ctx)
    return [ctx.params['id'], described.size]
  }
  for (const id of ['1'.repeat(25), 's1'.padEnd(25, 'x'), 'shop_db', 'shop_db.1'])
    assert.deepEqual(await find(id), ['of shop_db', 1])
  assert.deepEqual(await find('1'.repeat(12)), ['of shop_db', 2])
  assert.deepEqual(await find('shop_cache.1'), ['shop_cache.1', 0])
})
