/** An error for one replicated volume, while its node renews the leases of two. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { Node, NodeState, Replication } from '../../../proto/gen/objects.ts'
import { RenewRequest } from '../../../proto/gen/replication.ts'
import type { RaftStatus } from '../../../src/manager/raft/contract.ts'
import { expectFaults } from '../../kit/expected-faults.ts'
import { inject, RECOVERY_MS } from './scene.ts'

const { removeVolume } = await import('../../../src/manager/control/volumes.ts')
const { ReplicationLoop } = await import('../../../src/manager/replication/index.ts')
const { systemRandom: random } = await import('../../../src/shared/base/ids.ts')
const { silentLogger: logger } = await import('../../../src/shared/base/logger.ts')
const { scene, volume } = await import('../manager/backup/scene.ts')

const IDS = ['broken', 'other']

async function lead(t: TestContext) {
  const replication = Replication.create({ ownerId: 'a', copies: [{ nodeId: 'b' }] })
  const volumes = IDS.map((id) => volume(id, [], { driver: { name: 'replicated' }, replication }))
  const { store, clock } = await scene([], volumes)
  const engine = { plugins: [{ type: 'Volume', name: 'replicated' }] }
  await store.update((view) => {
    const ready = { description: { engine }, status: { state: NodeState.READY } }
    for (const id of ['a', 'b']) view.update('node', Node.fromPartial({ ...view.get('node', id), ...ready }))
  })
  const status: Partial<RaftStatus> = { role: 'leader', term: 1, members: [] }
  const raft = { status: () => status as RaftStatus, readIndex: async () => 0 }
  const loop = new ReplicationLoop({ store, raft, clock, random, logger, recoveredAtMs: 0, issueTicket: () => '' })
  await loop.start()
  t.after(() => loop.stop())
  const request = RenewRequest.fromPartial({ owned: IDS.map((volumeId) => ({ volumeId })), held: IDS })
  const renew = async () => {
    const { renewals, dropped, unknown } = await loop.renew('a', request, t.signal)
    assert.deepEqual([...dropped, ...unknown], [])
    return renewals.filter(({ leaseMs }) => leaseMs > 0).map(({ volumeId }) => volumeId)
  }
  // The first renewal stores the terms of the leases.
  await renew()
  const listFaults = () => store.faults.list().map(({ part, object }) => `${part} ${object?.id ?? ''}`)
  const remove = (id: string) =>
    store.update((view) => removeVolume(view, view.get('volume', id) ?? assert.fail(), false))
  const listDropped = async (nodeId: string) =>
    (await loop.renew(nodeId, RenewRequest.fromPartial({ held: IDS }), t.signal)).dropped
  return { renew, listFaults, remove, listDropped, clock }
}

test('a volume whose review fails keeps its lease, and so do the others', async (t) => {
  using _ = expectFaults()
  const { renew, listFaults } = await lead(t)
  {
    using _error = inject('reviewing a volume', 'broken')
    assert.deepEqual(await renew(), IDS)
    assert.deepEqual(listFaults(), ['replication loop broken'])
  }
  assert.deepEqual(await renew(), IDS)
  assert.deepEqual(listFaults(), [])
})

test('a volume whose renewal fails gets no lease and is not dropped, while the others get theirs', async (t) => {
  using _ = expectFaults()
  const { renew, listFaults } = await lead(t)
  {
    using _error = inject('renewing a lease', 'broken')
    assert.deepEqual(await renew(), ['other'])
    assert.deepEqual(listFaults(), ['renewal of leases broken'])
  }
  assert.deepEqual(await renew(), IDS)
})

for (const name of ['reviewing a volume', 'renewing a lease'] as const) {
  test(`during an error in ${name}, the volume can be removed, and its nodes drop only that one`, async (t) => {
    using _ = expectFaults()
    const { renew, listFaults, remove, listDropped, clock } = await lead(t)
    using _error = inject(name, 'broken')
    await renew()
    assert.equal(listFaults().length, 1)
    await remove('broken')
    await clock.advance(RECOVERY_MS)
    assert.deepEqual([await listDropped('a'), await listDropped('b')], [['broken'], ['broken']])
    assert.deepEqual(listFaults(), [])
  })
}
