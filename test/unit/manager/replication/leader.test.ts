/** What the leader refuses, so that a replicated volume never has two owners and never starts without its data. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { Node, NodeState, Replication, type DeepPartial, type Volume } from '../../../../proto/gen/objects.ts'
import { RenewRequest, UpdateVolumeRequest } from '../../../../proto/gen/replication.ts'
import type { RaftStatus } from '../../../../src/manager/raft/contract.ts'
import { createReplicationHandlers, ReplicationLoop } from '../../../../src/manager/replication/index.ts'
import { systemRandom as random } from '../../../../src/shared/base/ids.ts'
import { silentLogger as logger } from '../../../../src/shared/base/logger.ts'
import { scene, volume } from '../backup/scene.ts'

const REPLICATED = {
  driver: { name: 'replicated' },
  replication: Replication.create({ ownerId: 'a', copies: [{ nodeId: 'b' }] }),
}
const LOCAL = { driver: { name: 'local' } }

/** Starts the loop on a cluster whose node `a` has the volume `v`. */
async function lead(t: TestContext, fields: DeepPartial<Volume>, others: readonly Volume[] = []) {
  const { store, clock } = await scene([], [volume('v', [], fields), ...others])
  const setNode = (id: string, state: NodeState): Promise<unknown> =>
    store.update((view) => {
      const description = { hostname: id, engine: { plugins: [{ type: 'Volume', name: 'replicated' }] } }
      view.update('node', Node.fromPartial({ ...view.get('node', id), description, status: { state } }))
    })
  for (const id of ['a', 'b']) await setNode(id, NodeState.READY)
  const status: Partial<RaftStatus> = { role: 'leader', term: 1, members: [] }
  const raft = { status: () => status as RaftStatus, readIndex: async () => 0 }
  const loop = new ReplicationLoop({ store, raft, clock, random, logger, recoveredAtMs: 0, issueTicket: () => '' })
  await loop.start()
  t.after(() => loop.stop())
  const handlers = createReplicationHandlers({ store, random, loop, recoveredAtMs: 0 })
  const call = { caller: { kind: 'local' }, signal: t.signal } as const
  return {
    raft,
    setNode,
    stored: () => store.view((view) => view.get('volume', 'v'))!,
    renew: (nodeId: string, request: DeepPartial<RenewRequest>) =>
      loop.renew(nodeId, RenewRequest.fromPartial(request), t.signal),
    failOver: async (node: string) => handlers.forceTakeover({ volume: 'v', node }, call),
    convert: async () =>
      handlers.updateVolume(UpdateVolumeRequest.create({ volume: 'v@a', driver: 'replicated' }), call),
  }
}

for (const [what, change] of Object.entries({ 'is deposed': { role: 'follower' }, 'is elected anew': { term: 3 } }))
  test(`a leader that ${what} while it confirms a renewal grants no lease`, async (t) => {
    const { raft, renew } = await lead(t, REPLICATED)
    const request = { owned: [{ volumeId: 'v' }] }
    // The first renewal stores the terms of the lease.
    await renew('a', request)
    assert.ok((await renew('a', request)).renewals[0]!.leaseMs > 0)
    raft.readIndex = async () => {
      Object.assign(raft.status(), change)
      return 0
    }
    await assert.rejects(renew('a', request), { code: 'not-leader' })
  })

test('a forced failover needs an owner that is down, and a node with a complete replica', async (t) => {
  const { failOver, renew, setNode, stored } = await lead(t, REPLICATED)
  await assert.rejects(failOver('a'), { code: 'no-takeover', message: /on a already/ })
  await assert.rejects(failOver('b'), { code: 'no-takeover', message: /its node a is running/ })
  await setNode('a', NodeState.DOWN)
  await assert.rejects(failOver('b'), { code: 'no-takeover', message: /b has not reported a complete replica/ })
  assert.equal(stored().replication?.forcedNodeId, '')
  await renew('b', { copies: [{ volumeId: 'v', snapshots: ['1-1-complete'] }] })
  await failOver('b')
  assert.equal(stored().replication?.forcedNodeId, 'b')
})

test('a volume changes its driver only if its data is there and no other container writes to it', async (t) => {
  for (const obstacle of [{ missing: true }, { dataId: '' }, { nodeId: 'lost' }, { hasContainers: true }]) {
    const { convert, stored } = await lead(t, { ...LOCAL, ...obstacle })
    await assert.rejects(convert(), { code: 'volume-not-convertible' }, JSON.stringify(obstacle))
    assert.equal(stored().operation, undefined)
  }
  const { convert, stored } = await lead(t, LOCAL)
  await convert()
  assert.equal(stored().operation?.kind?.$case, 'convert')
  await assert.rejects(convert(), { code: 'volume-busy' })
})

test('a volume does not become replicated while another node has other data under its name', async (t) => {
  const namesake = volume('other', [], { ...LOCAL, name: 'v', nodeId: 'b', hostname: 'b' })
  const { convert } = await lead(t, LOCAL, [namesake])
  await assert.rejects(convert(), { code: 'volume-not-convertible', message: /must be the only one/ })
})
