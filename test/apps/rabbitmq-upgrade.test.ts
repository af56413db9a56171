/** RabbitMQ keeps its queues in a directory that is named after its host. So an upgrade must not change that name. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { StackSpecs } from '../../src/shared/api-types/releases.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import { eventually, PRODUCT, TestCluster } from '../kit/cluster.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { Shell } from '../kit/shell.ts'
import { runningTask } from '../kit/volumes.ts'
import { loadImages } from './images.ts'

test('RabbitMQ keeps its container through an upgrade, and its queues through the next release', async () => {
  const previous = buildPrevious()
  await using cluster = await TestCluster.start({ name: 'rabbitup', hosts: ['m1'], product: previous })
  const m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'rabbitmq')])
  const findContainer = async (): Promise<string> => (await runningTask(cluster, m1, 'app_one')).container
  using sh = new Shell(m1)
  sh.write('compose.yaml', readFileSync(join(import.meta.dirname, 'clusters', 'rabbitmq.yaml'), 'utf8'))
  await sh.run(`VERSION=1 ${previous}/bin/essaim stack deploy app`)
  const oldContainer = await findContainer()
  await sh.run(`docker exec app_one amqp-declare-queue -s one --durable -q orders
    docker exec app_one amqp-publish -s one --persistent -r orders -b hello`)

  await m1.killDaemon('SIGTERM')
  m1.product = PRODUCT
  await m1.startDaemon()
  await eventually('the end of the upgrade', async () => {
    const { body } = await m1.api('GET', '/stacks/app')
    return (body as StackSpecs).FeatureLevel === FEATURE_LEVEL
  })
  assert.equal(await findContainer(), oldContainer)

  await sh.run('VERSION=2 essaim stack deploy app')
  assert.notEqual(await findContainer(), oldContainer)
  assert.equal(await sh.run('docker exec app_one amqp-get -s one -q orders'), 'hello')
})
