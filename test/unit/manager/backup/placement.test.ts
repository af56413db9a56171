/** The constraints of a service stay with its data: in backups, in copies, and in what a failover keeps. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DataOrigin, Node, NodeDescription } from '../../../../proto/gen/objects.ts'
import { FoundVolume } from '../../../../proto/gen/volumes.ts'
import { createUserFinder, toGroup } from '../../../../src/manager/replication/groups.ts'
import { writeFound } from '../../../../src/manager/volumes/reports.ts'
import { scene, volume } from './scene.ts'

const ON_MANAGERS = DataOrigin.create({ constraints: ['node.role==manager'] })

for (const [constraint, hostname] of [
  ['node.role==manager', 'a'],
  ['node.role==worker', 'b'],
  ['node.labels.disk==none', 'a'],
] as const)
  test(`the data of a removed service with ${constraint} is restored on node ${hostname}`, async () => {
    // Without constraints, the node with fewer volumes would get it.
    const { save, store, restore } = await scene([], [volume('v', ['gone']), volume('other', [], { nodeId: hostname })])
    await save('volume-v', { origin: DataOrigin.create({ constraints: [constraint] }) })
    await store.update((view) => view.remove('volume', 'v'))
    for (const asName of ['copy', ''])
      assert.equal((await restore({ repositories: ['volume-v'], asName })).hostname, hostname)
  })

test('the data that a failover has kept gets copies only where the volume may be', async () => {
  const { store } = await scene([], [volume('v', ['db'], { origin: ON_MANAGERS })])
  const description = NodeDescription.create({ engine: { plugins: [{ type: 'Volume', name: 'replicated' }] } })
  const found = FoundVolume.create({ name: 'v.lost-20270131T030000', secret: 's', driver: { name: 'replicated' } })
  await store.update((view) => {
    for (const node of [...view.list('node')]) view.update('node', { ...node, description })
    writeFound(view, Node.create({ id: 'lost' }), found, () => 'kept')
  })
  store.view((view) => {
    const group = toGroup(view, ['kept'], {
      nodes: new Map(),
      voters: [],
      wallMs: 0,
      needs: { findLack: () => '' },
      findUsers: createUserFinder(view),
    })!
    assert.deepEqual([group.suits('a'), group.suits('b')], [true, false])
  })
})
