import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Cluster, Node, NodeRole } from '../../../../proto/gen/objects.ts'
import { blacklistWith, certificateLifeMs, decideIssuance } from '../../../../src/manager/ca/issuance.ts'
import type { RpcCaller } from '../../../../src/manager/rpc/contract.ts'

const WORKER_TOKEN = 'SWMTKN-1-worker'
const MANAGER_TOKEN = 'SWMTKN-1-manager'
const cluster = Cluster.fromPartial({
  id: 'c',
  rootCa: { joinTokens: { worker: WORKER_TOKEN, manager: MANAGER_TOKEN } },
})
const anonymous: RpcCaller = { kind: 'anonymous', address: '10.0.0.1:1' }
const node = (id: string, role: 'worker' | 'manager'): RpcCaller => ({
  kind: 'node',
  nodeId: id,
  role,
  address: '10.0.0.1:1',
})

describe('certificate issuance', () => {
  test('a new node gets the role of its token', () => {
    assert.deepEqual(
      decideIssuance(cluster, { token: WORKER_TOKEN }, anonymous, () => undefined),
      { kind: 'join', role: 'worker' },
    )
    assert.deepEqual(
      decideIssuance(cluster, { token: MANAGER_TOKEN }, anonymous, () => undefined),
      { kind: 'join', role: 'manager' },
    )
  })

  test("a wrong token is refused with Swarm's message", () => {
    assert.throws(() => decideIssuance(cluster, { token: 'SWMTKN-1-wrong' }, anonymous, () => undefined), {
      code: 'join-token-refused',
      message: 'A valid join token is necessary to join this cluster',
    })
  })

  test('a request without a token or certificate is refused', () => {
    assert.throws(() => decideIssuance(cluster, { token: '' }, anonymous, () => undefined), {
      code: 'join-token-refused',
    })
    assert.throws(() => decideIssuance(cluster, { token: '' }, { kind: 'local' }, () => undefined), {
      code: 'join-token-refused',
    })
  })

  test('a renewal carries the role in the store, not the one in the old certificate', () => {
    const demoted = Node.fromPartial({ id: 'n', role: NodeRole.WORKER })
    assert.deepEqual(
      decideIssuance(cluster, { token: '' }, node('n', 'manager'), () => demoted),
      { kind: 'renewal', nodeId: 'n', role: 'worker' },
    )
  })

  test('a node with an expired certificate needs a token, and gets the role in the store', () => {
    const stored = Node.fromPartial({ id: 'n', role: NodeRole.WORKER })
    const readmit = (nodeId: string, token: string) => () =>
      decideIssuance(cluster, { token: '', readmission: { nodeId, token } }, anonymous, (id) =>
        id === 'n' ? stored : undefined,
      )
    assert.deepEqual(readmit('n', MANAGER_TOKEN)(), { kind: 'readmission', nodeId: 'n', role: 'worker' })
    assert.throws(readmit('n', ''), { code: 'join-token-refused' })
    assert.throws(readmit('gone', WORKER_TOKEN), { code: 'node-not-found' })
  })

  test('a node that was removed gets no renewal', () => {
    assert.throws(() => decideIssuance(cluster, { token: '' }, node('gone', 'worker'), () => undefined), {
      code: 'node-not-found',
    })
  })
})

test('certificates live 90 days unless the cluster says otherwise, and an hour at least', () => {
  assert.equal(certificateLifeMs(cluster.spec), 90 * 24 * 3_600_000)
  assert.equal(certificateLifeMs({ nodeCertExpiryNs: 7_200e9, nodeCertExpiryMs: 0 }), 7_200_000)
  assert.equal(certificateLifeMs({ nodeCertExpiryNs: 1, nodeCertExpiryMs: 0 }), 3_600_000)
  assert.equal(certificateLifeMs({ nodeCertExpiryNs: 0, nodeCertExpiryMs: 365 * 86_400_000 }), 365 * 86_400_000)
})

test('the blacklist keeps a removed node until its certificate ends, and no longer', () => {
  const first = blacklistWith({}, 'a', 2_000, 1_000)
  assert.deepEqual(blacklistWith(first, 'b', 9_000, 1_500), { a: 2_000, b: 9_000 })
  assert.deepEqual(blacklistWith(first, 'b', 9_000, 2_000), { b: 9_000 })
})
