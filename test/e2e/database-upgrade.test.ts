/** The rule of one server for each database, on containers that the previous build has started. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { eventually, PRODUCT, TestCluster } from '../kit/cluster.ts'
import { statusSays } from '../kit/monitoring.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { runningTask, taskSays } from '../kit/volumes.ts'

test('servers that share a volume at the upgrade may restart and are reported, and other databases are protected', async () => {
  await using cluster = await TestCluster.start({ name: 'e2dbup', hosts: ['m1'], product: buildPrevious() })
  const m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), loadImages([m1], 'redis')])
  for (const [name, replicas] of Object.entries({ pair: '2', single: '1' })) {
    const flags = [
      '--name',
      name,
      '--replicas',
      replicas,
      '--mount',
      `src=${name},dst=/data`,
      '--update-parallelism',
      '0',
    ]
    await m1.docker('service', 'create', '--detach', '--no-resolve-image', ...flags, 'redis:7')
  }
  const listPair = () => Promise.all([1, 2].map(async (slot) => (await runningTask(cluster, m1, 'pair', slot)).id))
  const before = await listPair()
  const single = await runningTask(cluster, m1, 'single')

  await m1.killDaemon('SIGTERM')
  m1.product = PRODUCT
  await m1.startDaemon()
  await statusSays(m1, /pair runs a database server on files that another server uses.*pair\.1 and pair\.2/)
  // Only a cluster that has reached the new feature level explains this label.
  await eventually('the new feature level', async () => {
    await m1.docker('service', 'update', '--detach', '--label-rm', 'essaim.volume.move', 'single')
    const { stdout, stderr } = await m1.tryDocker(
      'service',
      'update',
      '-d',
      '--label-add',
      'essaim.volume.move=empty',
      'single',
    )
    return (stdout + stderr).includes('has no effect')
  })

  await m1.docker('service', 'update', '--detach', '--force', 'pair')
  await eventually('two new servers', async () => (await listPair()).every((id) => !before.includes(id)))
  await m1.docker('service', 'scale', '--detach', 'single=2')
  await taskSays(m1, 'single', /^database in use by single\.1/)
  assert.equal((await runningTask(cluster, m1, 'single')).id, single.id)
})
