/**
 * Calls every method of a real control port with every kind of caller. Only the calls that the authorisation table
 * allows reach the handler.
 */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { Metadata, type Client } from '@grpc/grpc-js'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { EssaimError, failedPrecondition } from '../../../src/shared/base/errors.ts'
import { systemRandom } from '../../../src/shared/base/ids.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { createRequest, createRoot, rootSigner, type RootMaterial } from '../../../src/manager/ca/authority.ts'
import { refusal, ruledPaths } from '../../../src/shared/peer/authorisation.ts'
import type { RpcCaller, MountedService, ServiceDefinitionOf } from '../../../src/manager/rpc/contract.ts'
import type { NodeRoleName } from '../../../src/shared/peer/identity.ts'
import {
  ControlServer,
  LeaderProxy,
  openManagerChannel,
  RotatingCredentials,
  type NodeCredentials,
} from '../../../src/manager/rpc/index.ts'
import { fromServiceError } from '../../../src/manager/rpc/status.ts'
import { createFaults } from '../../kit/basics.ts'
import { managerServices } from '../../kit/rpc-services.ts'

type Method = ServiceDefinitionOf[string]

const CLUSTER_ID = 'cluster1'
/** Every handler fails with this code, which shows that the call reached it. */
const REACHED = 'handler-reached'
const NODES: Readonly<Record<string, NodeRoleName>> = {
  m1: 'manager',
  manager: 'manager',
  worker: 'worker',
  demoted: 'worker',
}

const reached = (): Error => failedPrecondition(REACHED, 'it got through')

function recording(definition: ServiceDefinitionOf): MountedService {
  const handlers = Object.entries(definition).map(([name, method]) => {
    const duplex = (stream: { destroy(error: Error): void }): void => stream.destroy(reached())
    return [name, method.requestStream ? duplex : () => Promise.reject(reached())] as const
  })
  return { definition, handlers: Object.fromEntries(handlers) }
}

async function leaf(
  root: RootMaterial,
  nodeId: string,
  role: NodeRoleName,
  clusterId = CLUSTER_ID,
): Promise<NodeCredentials> {
  const signer = await rootSigner({ random: systemRandom, nowMs: () => Date.now() }, root)
  const { csrPem, privateKeyPem } = await createRequest()
  return {
    ca: root.certificatePem,
    certificate: await signer.sign(csrPem, { nodeId, role, clusterId }, 3_600_000),
    privateKey: privateKeyPem,
  }
}

/** Calls a method with an empty request, and returns the error code. */
function outcome(channel: Client, method: Method, metadata = new Metadata()): Promise<string> {
  return new Promise((resolve) => {
    const end = (error: unknown): void => {
      const failure = fromServiceError(error)
      resolve(failure instanceof EssaimError ? failure.code : 'unknown')
    }
    const serialize = (): Buffer => Buffer.alloc(0)
    const deserialize = (bytes: Buffer): Buffer => bytes
    const options = { deadline: new Date(Date.now() + 10_000) }
    if (method.requestStream) {
      const stream = channel.makeBidiStreamRequest(method.path, serialize, deserialize, metadata, options)
      stream.on('error', end)
      stream.resume()
    } else if (method.responseStream) {
      const stream = channel.makeServerStreamRequest(method.path, serialize, deserialize, {}, metadata, options)
      stream.on('error', end)
      stream.resume()
    } else {
      channel.makeUnaryRequest(method.path, serialize, deserialize, {}, metadata, options, (error) =>
        end(error ?? new Error('no error')),
      )
    }
  })
}

describe('authorisation of every method for every kind of caller', () => {
  let server: ControlServer
  let address = ''
  let methods: readonly Method[] = []
  let root: RootMaterial
  let otherRoot: RootMaterial

  before(async () => {
    root = await createRoot({ random: systemRandom }, Date.now())
    otherRoot = await createRoot({ random: systemRandom }, Date.now())
    const all = await managerServices()
    methods = all.flatMap((definition) => Object.values(definition))
    const clock = systemClock({ keepAlive: false })
    server = new ControlServer(
      {
        credentials: new RotatingCredentials(await leaf(root, 'm1', 'manager')),
        clock,
        logger: silentLogger,
        faults: createFaults(),
        isRemoved: (nodeId) => nodeId === 'removed',
        roleOf: (nodeId) => NODES[nodeId],
        leaderProxy: new LeaderProxy({
          clock,
          leadership: { leader: () => ({ here: true }), onChange: () => () => undefined },
          managers: { call: () => Promise.reject(new Error('there is no other')), close: () => undefined },
        }),
        services: all.map(recording),
      },
      { host: '127.0.0.1', port: 0, clusterId: CLUSTER_ID },
    )
    await server.start()
    address = `127.0.0.1:${String(server.port)}`
  })
  after(() => server.stop())

  test('covers all methods of the table', () =>
    assert.deepEqual(methods.map((method) => method.path).sort(), [...ruledPaths()].sort()))

  /** `as` is the caller's kind in the table, or undefined if every call must be refused. */
  async function walk(
    credentials: NodeCredentials,
    as: RpcCaller | undefined,
    refused: readonly string[],
  ): Promise<void> {
    const channel = openManagerChannel(address, credentials, { clusterId: CLUSTER_ID })
    try {
      for (const method of methods) {
        const expected = as !== undefined && refusal(method.path, as) === undefined ? [REACHED] : refused
        const got = await outcome(channel, method)
        assert.ok(expected.includes(got), `${method.path}: ${got}, not ${expected.join(' or ')}`)
      }
    } finally {
      channel.close()
    }
  }
  const node = (nodeId: string, role: NodeRoleName): RpcCaller => ({ kind: 'node', nodeId, role, address: '' })

  test('no certificate', () =>
    walk({ ca: root.certificatePem, certificate: '', privateKey: '' }, { kind: 'anonymous', address: '' }, [
      'certificate-required',
    ]))
  test('a worker', async () =>
    walk(await leaf(root, 'worker', 'worker'), node('worker', 'worker'), ['role-not-authorized']))
  test("a manager, or anybody who signs a certificate in its name with the root's key", async () =>
    walk(await leaf(root, 'manager', 'manager'), node('manager', 'manager'), ['role-not-authorized']))
  test('a manager that was demoted, with its old certificate', async () =>
    walk(await leaf(root, 'demoted', 'manager'), node('demoted', 'worker'), ['role-not-authorized']))
  test('a manager that the cluster does not know', async () =>
    walk(await leaf(root, 'nobody', 'manager'), node('nobody', 'worker'), ['role-not-authorized']))
  test('a node that was removed', async () => walk(await leaf(root, 'removed', 'manager'), undefined, ['node-removed']))
  test('a manager of another cluster under the same root', async () =>
    walk(await leaf(root, 'manager', 'manager', 'cluster2'), undefined, ['certificate-refused']))
  test('a manager of another cluster', async () =>
    walk({ ...(await leaf(otherRoot, 'manager', 'manager')), ca: root.certificatePem }, undefined, [
      'certificate-refused',
    ]))

  test('only managers can call on behalf of another node', async () => {
    const metadata = new Metadata()
    metadata.set('essaim-forwarded-caller', JSON.stringify({ kind: 'local' }))
    for (const nodeId of ['worker', 'demoted']) {
      const channel = openManagerChannel(
        address,
        await leaf(root, nodeId, nodeId === 'worker' ? 'worker' : 'manager'),
        { clusterId: CLUSTER_ID },
      )
      const method = methods.find((each) => each.path === '/essaim.v1.Control/GetCluster')
      assert.ok(method)
      assert.equal(await outcome(channel, method, metadata), 'role-not-authorized')
      channel.close()
    }
  })
})
