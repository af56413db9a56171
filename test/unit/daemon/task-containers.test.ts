/** A manager asks another node for the container of a task: over real TLS, with certificates of a cluster. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { once } from 'node:events'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { Readable, type Duplex } from 'node:stream'
import { Task } from '../../../proto/gen/objects.ts'
import type { ApiRoute } from '../../../src/api/route.ts'
import { createApiServer } from '../../../src/api/server.ts'
import type { RemoteResponse, RemoteRequest } from '../../../src/api/routes/remote-containers.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { createBlobSources, serveNodeRoutes } from '../../../src/daemon/node/node-routes.ts'
import { taskContainers } from '../../../src/daemon/node/task-containers.ts'
import { ticketIssuer } from '../../../src/manager/ca/tickets.ts'
import { RotatingCredentials } from '../../../src/shared/peer/credentials.ts'
import type { PeerLayer } from '../../../src/shared/peer/index.ts'
import { MAX_STRANGERS } from '../../../src/shared/peer/limits.ts'
import { createFaults } from '../../kit/basics.ts'
import { TestPeers } from '../../kit/peers.ts'
import type { ImageService } from '../../../src/runtime/image/contract.ts'

const clock = systemClock()
const CONTAINER = 'c0ffee'.padEnd(64, '0')

const DIGEST = `sha256:${'a'.repeat(64)}`
const BLOB = Buffer.from('a layer')
/** One image of one blob. */
const images = {
  blobsUnder: () => [DIGEST],
  arrivingBlob: () => undefined,
  contentBlob: () => ({ size: BLOB.length, open: () => Readable.from([BLOB]) }),
} as unknown as ImageService

const ROUTES: readonly ApiRoute[] = [
  {
    method: 'GET',
    path: '/containers/{id}/json',
    role: 'admin',
    handle: async (ctx) => ctx.json(200, { Id: ctx.params['id'] }),
  },
  {
    method: 'POST',
    path: '/containers/{id}/attach',
    role: 'admin',
    takesOver: true,
    async handle(ctx) {
      const connection = ctx.hijack('application/vnd.docker.raw-stream')
      // By default, the end of the iteration would close both directions.
      const heard = await text(connection.iterator({ destroyOnReturn: false }))
      connection.end(heard.toUpperCase())
    },
  },
]

describe('containers of tasks on another node', () => {
  const cluster = new TestPeers()
  const nodes = new Map<string, PeerLayer>()

  before(async () => {
    for (const name of ['manager', 'demoted']) nodes.set(name, await cluster.add(name, 'manager'))
    for (const name of ['worker', 'neighbour', 'removed']) nodes.set(name, await cluster.add(name, 'worker'))
    await cluster.change('demoted', { role: 'worker' })
    await cluster.change('removed', 'removed')
    const routes = serveNodeRoutes({
      peers: nodes.get('worker')!,
      images,
      clock,
      logger: silentLogger,
      identity: () => cluster.identity('worker'),
      api: () => createApiServer({ routes: ROUTES, logger: silentLogger, faults: createFaults() }, { version: '1' }),
    })
    stopRoutes = () => routes.stop?.({ withMachine: false })
  })

  let stopRoutes: () => unknown
  after(() => Promise.all([stopRoutes(), cluster.stop()]))

  /** Returns the response that `who` gets for a task's container on the worker. */
  async function ask(who: string, request: Partial<RemoteRequest>): Promise<RemoteResponse> {
    const task = Task.fromPartial({ id: 'task1', nodeId: 'worker', status: { container: { containerId: CONTAINER } } })
    const found = await taskContainers({
      control: {
        listTasks: () => Promise.resolve({ tasks: [task], specs: [], specOf: [] }),
        getTask: () => Promise.resolve(task),
      },
      ownReplicas: () => [],
      peers: nodes.get(who)!,
      identity: () => cluster.identity(who),
      isManager: () => true,
    }).find('web.1', AbortSignal.timeout(60_000))
    assert.equal(found?.container, CONTAINER)
    return found.engine!.ask({
      method: 'GET',
      path: `/v1.50/containers/${CONTAINER}/json`,
      headers: {},
      body: undefined,
      upgrade: false,
      signal: AbortSignal.timeout(60_000),
      ...request,
    })
  }

  test("a node responds to a manager's request for a container", async () => {
    const response = await ask('manager', {})
    assert.equal(response.status, 200)
    assert.deepEqual(JSON.parse(await text(response.body)), { Id: CONTAINER })
  })

  test('streams work in both directions, and output continues after input ends', async () => {
    const { upgraded } = await ask('manager', {
      method: 'POST',
      path: `/v1.50/containers/${CONTAINER}/attach`,
      upgrade: true,
    })
    const connection = upgraded as Duplex
    connection.write('typed ')
    connection.end('and ended')
    assert.equal(await text(connection), 'TYPED AND ENDED')
    if (!connection.destroyed) await once(connection, 'close')
  })

  test('a manager that is demoted loses its streams', async (t) => {
    t.after(() => cluster.change('manager', { role: 'manager' }))
    const attach = { method: 'POST', path: `/v1.50/containers/${CONTAINER}/attach`, upgrade: true }
    const connection = (await ask('manager', attach)).upgraded!
    const closed = new Promise((resolve) => connection.resume().once('close', resolve).once('end', resolve))
    await nodes.get('worker')!.become({ ...cluster.identity('worker'), managers: [] })
    await closed
  })

  test('workers and demoted managers are refused, whatever their certificate says', async () => {
    for (const who of ['neighbour', 'demoted']) {
      const response = await ask(who, {})
      assert.equal(response.status, 403, who)
      assert.match(await text(response.body), /a worker is not authorized to call GET .containers/)
      const attach = await ask(who, { method: 'POST', path: `/v1.50/containers/${CONTAINER}/attach`, upgrade: true })
      assert.equal(attach.status, 403, who)
      assert.equal(attach.upgraded, undefined)
      attach.body.resume()
    }
  })

  /** Returns the result when `who` fetches an image with a ticket that `issuer` signed. */
  async function fetched(who: string, issuer: string): Promise<string> {
    const credentials = new RotatingCredentials(cluster.identity(issuer).credentials)
    const [source] = createBlobSources(nodes.get(who)!, clock)(
      ['worker'],
      ticketIssuer({ credentials, clock })(who, DIGEST),
    )
    return text((await source!.open(DIGEST, { start: 0, signal: AbortSignal.timeout(60_000) })).body)
  }

  test('an image is given to nodes of the cluster with the ticket of one of its managers', async () => {
    assert.equal(await fetched('neighbour', 'manager'), BLOB.toString())
    await assert.rejects(fetched('neighbour', 'demoted'), { code: 'peer-failed' })
    await assert.rejects(fetched('removed', 'manager'), { class: 'unavailable' })
  })

  test('connections without a handshake do not lock out other nodes', async () => {
    const { port, hostname } = new URL(`tcp://${nodes.get('worker')!.address}`)
    let cut = 0
    const enough = Promise.withResolvers<undefined>()
    const silent = Array.from({ length: 2 * MAX_STRANGERS }, () =>
      connect(Number(port), hostname)
        .on('error', () => undefined)
        .on('close', () => (cut += 1) === MAX_STRANGERS && enough.resolve(undefined))
        .resume(),
    )
    try {
      await enough.promise
      assert.equal(await fetched('neighbour', 'manager'), BLOB.toString())
    } finally {
      for (const socket of silent) socket.destroy()
    }
  })
})
