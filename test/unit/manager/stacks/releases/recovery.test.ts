/** What becomes of releases when their cluster, or their images, are lost. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { BackupRepository } from '../../../../../proto/gen/objects.ts'
import { restoreFrom, takeBackup } from '../../../../sim/cluster-recovery.ts'
import { shop, startsOf, withShop } from './shop.ts'

test('the history marks a release while neither a node nor a backup has its image', async () => {
  const scene = await withShop()
  await scene.deploy(shop('app:2'))
  const listLost = async () => (await scene.history()).map(({ LostImages }) => LostImages)
  await scene.ask(ControlService.recordLostImages, { references: ['app:1'] })
  assert.deepEqual(await listLost(), [undefined, ['app:1']])
  await scene.write((view) =>
    view.create('backupRepository', BackupRepository.create({ id: 'images', backups: [{ image: 'app:1' }] })),
  )
  assert.deepEqual(await listLost(), [undefined, undefined])
})

test('a restored cluster does not continue the release that was in progress at its backup', async () => {
  const scene = await withShop()
  const { cluster } = scene
  const release = await scene.begin(shop('app:2', { migrate: { runsMs: 20_000 } }))
  const lost = cluster.leader()!
  const saving = takeBackup(lost, cluster.random)
  await cluster.drive(saving)
  const backup = await saving
  lost.crash(true)
  cluster.managers.clear()
  cluster.raftNames.set(backup.nextRaftId, 'restored')
  cluster.recoveredAtMs = cluster.clock.wallMs()
  const restoring = restoreFrom(backup, cluster.around, lost, cluster.recoveredAtMs)
  await cluster.drive(restoring)
  cluster.managers.set('restored', await restoring)

  assert.match((await scene.end(release)).Error ?? '', /the cluster was restored/)
  assert.ok(startsOf(scene, 'app:2').every(({ service }) => service === 'shop_migrate'))
})
