import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StartRestoreRequest } from '../../../../proto/gen/backup.ts'
import { BackupRepository, PointKind, StoredUser } from '../../../../proto/gen/objects.ts'
import { AbsentVolume } from '../../../../proto/gen/volumes.ts'
import { startRestore } from '../../../../src/manager/backup/restores.ts'
import { writeAbsent } from '../../../../src/manager/volumes/reports.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { node, storeWith, volume } from '../volumes/world.ts'

test('a deployer restores a removed volume in place of its backup only from a node that has had it', async () => {
  // It has moved from a to b since its backup.
  const fields = { labels: { [STACK_LABEL]: 'shop' }, origin: { nodeIds: ['a', 'b'] } }
  const removed = volume('shop_db@b', { shop_db: [1] }, fields)
  const { id: volumeId, name, dataId } = removed
  const store = await storeWith({ volumes: [removed] })
  await store.update((view) => {
    const spec = { role: 'deployer', grants: { Stacks: { values: ['shop'] } } }
    const backups = [{ origin: { nodeIds: ['a'] } }]
    view.create('user', StoredUser.create({ id: 'ci', spec }))
    view.create('backupRepository', BackupRepository.create({ id: 'r', volume: { id: volumeId, name }, backups }))
    writeAbsent(view, node('b'), AbsentVolume.create({ volumeId, dataId, removed: true }))
  })
  const restore = (nodeId: string, deployerId?: string): string | undefined =>
    store.draft((view) => {
      const points = [{ kind: PointKind.REMOVED, nodeId, volume: removed }]
      const context = { node: undefined, newId: () => 'new', nowMs: 0 }
      startRestore(view, StartRestoreRequest.create({ points, deployerId }), context)
      return view.get('volume', 'new')!.suppliedBy?.nodeId
    })
  assert.equal(restore('b', 'ci'), undefined)
  assert.throws(() => restore('c', 'ci'), { code: 'not-granted' })
  assert.equal(restore('c'), 'c')
})
