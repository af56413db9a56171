import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Replication } from '../../../../proto/gen/objects.ts'
import { OwnerReport } from '../../../../proto/gen/replication.ts'
import { createUserFinder, describeNodes, toGroup } from '../../../../src/manager/replication/groups.ts'
import { commitOperation } from '../../../../src/manager/volumes/operations.ts'
import { Arbiter } from '../../../../src/shared/replication/index.ts'
import { storeWith, volume } from '../../manager/volumes/world.ts'

const ID = 'data@a'

/** Commits an operation that brings a replicated volume from a to c. Returns its record after c's first renewal. */
async function recordAfter($case: 'restore' | 'move', recoveredAtMs: number): Promise<Replication | undefined> {
  const replication = Replication.fromPartial({ version: 5, ownerId: 'a', copies: [{ nodeId: 'b' }] })
  const operation = { id: 'o', nodeId: 'c', driver: { name: 'replicated' }, kind: { $case, value: {} } }
  const store = await storeWith({ volumes: [volume(ID, {}, { driver: operation.driver, replication, operation })] })
  await store.update((view) => commitOperation(view, 'o'))
  const arbiter = new Arbiter(0, recoveredAtMs)
  const read = () => store.view((view) => view.get('volume', ID)?.replication)
  const review = () =>
    store.update((view) => {
      const group = toGroup(view, [ID], {
        nodes: describeNodes(view, () => undefined),
        voters: [],
        wallMs: 0,
        needs: { findLack: () => '' },
        findUsers: createUserFinder(view),
      })!
      const record = arbiter.review(group, 0).records.get(ID)
      if (record) view.update('volume', { ...view.get('volume', ID)!, replication: record })
    })
  await review()
  // A node ignores a new record that the leader has not confirmed.
  if (read()?.recoveredAtMs !== recoveredAtMs) return read()
  const owned = [OwnerReport.fromPartial({ volumeId: ID, epoch: 1 })]
  arbiter.hear('c', { owned, copies: [], restarting: false, held: [] }, read, 0)
  await review()
  return read()
}

for (const [cluster, recoveredAtMs] of [
  ['a recovered cluster', 1_000],
  ['a cluster that was never recovered', 0],
] as const)
  test(`${cluster} lets a node use a replicated volume that was restored from a backup`, async () => {
    const record = await recordAfter('restore', recoveredAtMs)
    assert.deepEqual(
      [record?.ownerId, record?.epoch, record?.recoveredAtMs, record?.forcedNodeId, record?.terms?.leaseMs],
      ['c', 1, recoveredAtMs, '', 24_000],
    )
  })

test('a move does not end the doubt of a recovered cluster about a replicated volume', async () => {
  assert.match((await recordAfter('move', 1_000))?.notice ?? '', /the cluster was recovered/)
})
