/** A manager asks another node for the container of a task: over real TLS, with certificates of a cluster. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { once } from 'node:events'
import { connect } from 'node:net'
import { Readable, type Duplex } from 'node:stream'
import { Node, Task } from '../../../proto/gen/objects.ts'
import type { ApiRoute } from '../../../src/api/route.ts'
import { createApiServer } from '../../../src/api/server.ts'
import type { RemoteAnswer, RemoteRequest } from '../../../src/api/routes/remote-containers.ts'
import { systemClock } from '../../../src/base/clock.ts'
import { systemRandom } from '../../../src/base/ids.ts'
import { silentLogger } from '../../../src/base/logger.ts'
import { BlobExchange } from '../../../src/daemon/node/exchange.ts'
import type { SwarmIdentity } from '../../../src/daemon/node/contract.ts'
import { taskContainers } from '../../../src/daemon/node/task-containers.ts'
import { createRequest, createRoot, rootSigner } from '../../../src/manager/ca/authority.ts'
import { ticketIssuer } from '../../../src/manager/ca/tickets.ts'
import { RotatingCredentials } from '../../../src/manager/rpc/credentials.ts'
import { MAX_HANDSHAKES } from '../../../src/manager/rpc/limits.ts'
import type { ImageService } from '../../../src/runtime/image/contract.ts'

const clock = systemClock()
const CONTAINER = 'c0ffee'.padEnd(64, '0')

const DIGEST = `sha256:${'a'.repeat(64)}`
const BLOB = Buffer.from('a layer')
/** One image of one blob. */
const images = {
  blobsUnder: () => [DIGEST],
  contentBlob: () => ({ size: BLOB.length, open: () => Readable.from([BLOB]) }),
} as unknown as ImageService

const ROUTES: readonly ApiRoute[] = [
  { method: 'GET', path: '/containers/{id}/json', handle: async (ctx) => ctx.json(200, { Id: ctx.params['id'] }) },
  {
    method: 'POST',
    path: '/containers/{id}/attach',
    takesOver: true,
    async handle(ctx) {
      const connection = ctx.hijack('application/vnd.docker.raw-stream')
      let heard = ''
      for await (const chunk of connection as AsyncIterable<Buffer>) heard += chunk.toString()
      connection.end(heard.toUpperCase())
    },
  },
]

describe('containers of tasks on another node', () => {
  const identities = new Map<string, SwarmIdentity>()
  let exchange: BlobExchange

  before(async () => {
    const components = { random: systemRandom, nowMs: () => Date.now() }
    const roots = await Promise.all([createRoot(components, Date.now()), createRoot(components, Date.now())])
    const make = async (
      name: string,
      role: 'worker' | 'manager',
      clusterId = 'cluster',
      root = roots[0],
    ): Promise<void> => {
      const { csrPem, privateKeyPem } = await createRequest()
      const certificate = await (
        await rootSigner(components, root)
      ).sign(csrPem, { nodeId: name, role, clusterId }, 3_600_000)
      const credentials = { ca: root.certificatePem, certificate, privateKey: privateKeyPem }
      identities.set(name, {
        nodeId: name,
        clusterId,
        role,
        credentials,
        managers: [{ nodeId: 'manager', address: '127.0.0.1:1' }],
        dataPathAddress: '127.0.0.1',
        advertiseAddress: '127.0.0.1',
      })
    }
    await Promise.all([
      make('worker', 'worker'),
      make('manager', 'manager'),
      make('demoted', 'manager'),
      make('neighbour', 'worker'),
      make('removed', 'worker'),
      make('stranger', 'manager', 'cluster', roots[1]),
    ])
    exchange = exchangeOn(0)
    await exchange.become(identities.get('worker'))
  })

  const exchangeOn = (port: number, logger = silentLogger): BlobExchange =>
    new BlobExchange(
      {
        images,
        clock,
        isMember: (nodeId) => Promise.resolve(nodeId !== 'removed'),
        logger,
        containers: () => createApiServer({ routes: ROUTES, logger: silentLogger }, { version: '1' }),
      },
      { port },
    )

  after(() => exchange.stop())

  /**
   * Returns the response that `who` gets for a task's container on the node `nodeId`, whose address is that of the
   * exchange.
   */
  async function ask(who: string, request: Partial<RemoteRequest>, nodeId = 'worker'): Promise<RemoteAnswer> {
    const task = Task.fromPartial({ id: 'task1', nodeId, status: { container: { containerId: CONTAINER } } })
    const control = {
      listTasks: () => Promise.resolve({ tasks: [task], specs: [], specOf: [] }),
      getNode: () =>
        Promise.resolve(
          Node.fromPartial({ id: nodeId, description: { hostname: 'host', peerAddress: exchange.address } }),
        ),
    }
    const found = await taskContainers({
      control,
      clock,
      identity: () => identities.get(who),
      isManager: () => true,
    }).find('web.1', AbortSignal.timeout(60_000))
    assert.equal(found?.containerId, CONTAINER)
    return found.engine.ask({
      method: 'GET',
      path: `/v1.50/containers/${CONTAINER}/json`,
      headers: {},
      body: undefined,
      upgrade: false,
      signal: AbortSignal.timeout(60_000),
      ...request,
    })
  }

  const textOf = async (stream: AsyncIterable<Buffer>): Promise<string> => {
    let text = ''
    for await (const chunk of stream) text += chunk.toString()
    return text
  }

  test('a node whose port is taken takes another, and reports it', async () => {
    const warnings: object[] = []
    const taken = Number(exchange.address.split(':')[1])
    const other = exchangeOn(taken, { ...silentLogger, warn: (facts) => void warnings.push(facts) })
    await other.become(identities.get('neighbour'))
    const port = Number(other.address.split(':')[1])
    await other.stop()
    assert.notEqual(port, taken)
    assert.deepEqual(warnings, [{ wanted: taken, port }])
  })

  test("a node answers a manager's request for a container", async () => {
    const answer = await ask('manager', {})
    assert.equal(answer.status, 200)
    assert.deepEqual(JSON.parse(await textOf(answer.body)), { Id: CONTAINER })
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
    assert.equal(await textOf(connection as AsyncIterable<Buffer>), 'TYPED AND ENDED')
    if (!connection.destroyed) await once(connection, 'close')
  })

  test('a manager that is demoted loses its streams', async (t) => {
    const own = identities.get('worker')!
    t.after(() => exchange.become(own))
    const attach = { method: 'POST', path: `/v1.50/containers/${CONTAINER}/attach`, upgrade: true }
    const connection = (await ask('manager', attach)).upgraded!
    const closed = new Promise((resolve) => connection.resume().once('close', resolve).once('end', resolve))
    await exchange.become({ ...own, managers: [] })
    await closed
  })

  test('workers and demoted managers are refused, whatever their certificate says', async () => {
    for (const who of ['neighbour', 'demoted']) {
      const answer = await ask(who, {})
      assert.equal(answer.status, 403, who)
      assert.match(await textOf(answer.body), /only managers may access the containers of another node/)
      const attach = await ask(who, { method: 'POST', path: `/v1.50/containers/${CONTAINER}/attach`, upgrade: true })
      assert.equal(attach.status, 403, who)
      assert.equal(attach.upgraded, undefined)
      attach.body.resume()
    }
  })

  /** Returns the result when `who` fetches an image with a ticket that `issuer` signed. */
  async function fetched(who: string, issuer: string): Promise<string> {
    const [own, from] = [identities.get(who), identities.get(issuer)]
    assert.ok(own && from)
    const ticket = ticketIssuer({ credentials: new RotatingCredentials(from.credentials), clock })(who, DIGEST)
    const other = exchangeOn(0)
    await other.become(own)
    try {
      const [source] = other.sources([{ nodeId: 'worker', address: exchange.address }], ticket)
      assert.ok(source)
      const { body } = await source.open(DIGEST, { start: 0, signal: AbortSignal.timeout(60_000) })
      return await textOf(body as AsyncIterable<Buffer>)
    } finally {
      await other.stop()
    }
  }

  test('an image is given to nodes of the cluster with the ticket of one of its managers', async () => {
    assert.equal(await fetched('neighbour', 'manager'), BLOB.toString())
    await assert.rejects(fetched('neighbour', 'demoted'), { code: 'peer-failed' })
    await assert.rejects(fetched('removed', 'manager'), { code: 'peer-failed' })
  })

  test('connections without a handshake do not lock out other nodes', async () => {
    const { port, hostname } = new URL(`tcp://${exchange.address}`)
    let cut = 0
    const enough = Promise.withResolvers<undefined>()
    const silent = Array.from({ length: 2 * MAX_HANDSHAKES }, () =>
      connect(Number(port), hostname)
        .on('error', () => undefined)
        .on('close', () => (cut += 1) === MAX_HANDSHAKES && enough.resolve(undefined))
        .resume(),
    )
    try {
      await enough.promise
      assert.equal(await fetched('neighbour', 'manager'), BLOB.toString())
    } finally {
      for (const socket of silent) socket.destroy()
    }
  })

  test('a manager of another cluster gets no connection', async () => {
    await assert.rejects(ask('stranger', {}), { code: 'node-unreachable' })
  })

  test('no request is sent to the wrong node at an address', async () => {
    await assert.rejects(
      ask('manager', {}, 'elsewhere'),
      /cannot reach node host \(elsewhere\): another node answers at its address/,
    )
  })
})
