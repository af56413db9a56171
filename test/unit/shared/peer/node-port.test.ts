/**
 * Calls every row of the table for the node port with every kind of caller. Rows that are added later are picked up.
 * test/integration/manager/authorisation.test.ts does the same for the control port.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request } from 'node:http'
import { text } from 'node:stream/consumers'
import { after, before, test } from 'node:test'
import type { TLSSocket } from 'node:tls'
import type { ApiRoute, Method } from '../../../../src/api/route.ts'
import { createApiServer } from '../../../../src/api/server.ts'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { EssaimError, notFound } from '../../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { serveNodeRoutes } from '../../../../src/daemon/node/node-routes.ts'
import { ticketIssuer } from '../../../../src/manager/ca/tickets.ts'
import { NODE_ROUTES, type CallerKind, type Rule } from '../../../../src/shared/peer/authorisation.ts'
import { findCall, NODE_CALLS, type CallName, type StreamName } from '../../../../src/shared/peer/calls/index.ts'
import { exchange } from '../../../../src/shared/peer/client.ts'
import { RotatingCredentials, type NodeCredentials } from '../../../../src/shared/peer/credentials.ts'
import { CALL_PROTOCOL, HTTP_PROTOCOL } from '../../../../src/shared/peer/frames.ts'
import type { PeerLayer } from '../../../../src/shared/peer/index.ts'
import { connectTls } from '../../../../src/shared/peer/tls.ts'
import { createFaults } from '../../../kit/basics.ts'
import { TestPeers } from '../../../kit/peers.ts'

const DIGEST = `sha256:${'a'.repeat(64)}`
const ROWS: readonly (readonly [string, Pick<Rule, 'callers'>])[] = [
  ...Object.entries(NODE_CALLS),
  ...Object.entries(NODE_ROUTES),
]
const REFUSALS = ['role-not-authorized', 'node-removed']

const cluster = new TestPeers()
const sameRoot = new TestPeers('other', cluster.root)
const otherRoot = new TestPeers()
let target: PeerLayer
let stopRoutes: () => unknown

before(async () => {
  target = await cluster.add('target', 'manager')
  for (const name of ['manager', 'demoted', 'removed']) await cluster.add(name, 'manager')
  await cluster.add('worker', 'worker')
  await cluster.change('demoted', { role: 'worker' })
  await cluster.change('removed', 'removed')
  for (const each of [sameRoot, otherRoot]) await each.add('manager', 'manager')
  for (const name of Object.keys(NODE_CALLS).filter((each) => !/^(relay\.|node\.find)/.test(each)))
    if (findCall(name)?.reply === 'stream') target.onStream(name as StreamName, async () => undefined)
    else target.onCall(name as CallName, async () => null)
  const routes = Object.keys(NODE_ROUTES).map((row): ApiRoute => {
    const [method, path] = row.split(' ') as [Method, string]
    return { method, path, role: 'admin', handle: async (ctx) => ctx.empty(204) }
  })
  const served = serveNodeRoutes({
    peers: target,
    images: {
      blobsUnder: () => [DIGEST],
      arrivingBlob: () => undefined,
      verifyBlob: async () => true,
      contentBlob: () => {
        throw notFound('no-such-blob', '')
      },
    },
    clock: systemClock(),
    logger: silentLogger,
    identity: () => cluster.identity('target'),
    api: () => createApiServer({ routes, logger: silentLogger, faults: createFaults() }, { version: '1' }),
  })
  stopRoutes = () => served.stop?.({ withMachine: false })
})
after(() => Promise.all([stopRoutes(), cluster.stop(), sameRoot.stop(), otherRoot.stop()]))

type Outcome = 'served' | 'refused' | 'disconnected'

async function call(socket: TLSSocket, name: string): Promise<Outcome> {
  const frame = { [findCall(name)?.reply === 'stream' ? 'stream' : 'call']: name, request: 'nobody' }
  try {
    await exchange(socket, frame, new AbortController().signal)
    return 'served'
  } catch (error) {
    if (!(error instanceof EssaimError)) return 'disconnected'
    assert.notEqual(error.code, 'call-unknown')
    return REFUSALS.includes(error.code) ? 'refused' : 'served'
  }
}

function fetch(socket: TLSSocket, row: string, nodeId: string): Promise<Outcome> {
  const [method, path = ''] = row.replace('{digest}', DIGEST).replace(/{\w+}/, 'x').split(' ')
  const credentials = new RotatingCredentials(cluster.identity('manager').credentials)
  const headers = {
    authorization: `Essaim-Ticket ${ticketIssuer({ credentials, clock: systemClock() })(nodeId, DIGEST)}`,
  }
  return new Promise((resolve, reject) => {
    const sent = request({ method, path, headers, createConnection: () => socket }, (response) => {
      // 410: the image service was asked, and has no such blob.
      const outcome = ({ 204: 'served', 410: 'served', 403: 'refused' } as const)[response.statusCode as 204]
      if (outcome === undefined)
        void text(response).then((body) => reject(new Error(`${row}: ${response.statusCode} ${body}`)))
      else resolve(outcome)
    })
    sent.on('error', () => resolve('disconnected')).end()
  })
}

async function connectWith(credentials: NodeCredentials, protocol: string): Promise<TLSSocket> {
  const to = { host: '127.0.0.1', port: Number(target.address.split(':')[1]), ALPNProtocols: [protocol] }
  // The client trusts the server, so that it is the server that refuses.
  const trusting = { ...credentials, ca: cluster.identity('target').credentials.ca }
  const socket = connectTls(to, trusting, { clusterId: 'cluster' }).on('error', () => undefined)
  await once(socket, 'secureConnect')
  return socket
}

async function outcomeOf(row: string, nodeId: string, credentials: NodeCredentials): Promise<Outcome> {
  const isCall = Object.hasOwn(NODE_CALLS, row)
  const socket = await connectWith(credentials, isCall ? CALL_PROTOCOL : HTTP_PROTOCOL)
  return (isCall ? call(socket, row) : fetch(socket, row, nodeId)).finally(() => socket.destroy())
}

const of = (peers: TestPeers, nodeId: string) => ({ nodeId, credentials: () => peers.identity(nodeId).credentials })
const CALLERS: readonly (ReturnType<typeof of> & { who: string; as?: CallerKind; otherwise: Outcome })[] = [
  {
    who: 'a stranger',
    nodeId: '',
    credentials: () => ({ ca: '', certificate: '', privateKey: '' }),
    otherwise: 'disconnected',
  },
  { who: 'a worker', ...of(cluster, 'worker'), as: 'worker', otherwise: 'refused' },
  { who: 'a manager', ...of(cluster, 'manager'), as: 'manager', otherwise: 'refused' },
  { who: 'a demoted manager', ...of(cluster, 'demoted'), as: 'worker', otherwise: 'refused' },
  { who: 'a removed node', ...of(cluster, 'removed'), otherwise: 'refused' },
  { who: 'a node of another cluster with the same root CA', ...of(sameRoot, 'manager'), otherwise: 'disconnected' },
  { who: 'a node of another cluster with the same id', ...of(otherRoot, 'manager'), otherwise: 'disconnected' },
]

for (const { who, nodeId, credentials, as, otherwise } of CALLERS) {
  test(`the node port serves ${who} exactly the calls that the table allows`, async () => {
    for (const [row, { callers }] of ROWS) {
      const expected = as !== undefined && callers.includes(as) ? 'served' : otherwise
      assert.equal(await outcomeOf(row, nodeId, credentials()), expected, row)
    }
  })
}

test('a removed node cannot cause a fault with a call whose name is not a text', async (t) => {
  const socket = await connectWith(cluster.identity('removed').credentials, CALL_PROTOCOL)
  t.after(() => socket.destroy())
  await assert.rejects(exchange(socket, { call: { toString: 1 } }, t.signal), { code: 'call-unknown' })
})

test('the only HTTP route of the node port for workers is the one for image blobs', () => {
  const open = Object.entries(NODE_ROUTES).filter(([, { callers }]) => callers.includes('worker'))
  assert.deepEqual(
    open.map(([row]) => row),
    ['GET /v1/blobs/{digest}'],
  )
})
