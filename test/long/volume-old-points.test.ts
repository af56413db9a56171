/** Restore points that version 0.2.0 has made, after the upgrade to this build. */
import assert from 'node:assert/strict'
import { globSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { eventually, PRODUCT, TestCluster } from '../kit/cluster.ts'
import { CREATE_TABLES, DROP_EMAIL, queryShop, shopFiles } from '../kit/migrating-shop.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { TestUsers } from '../kit/users.ts'

test('a point of 0.2.0 undoes its migration after the upgrade, beside an incremental point', async () => {
  const product = buildPrevious()
  await using cluster = await TestCluster.start({ name: 'oldpts', hosts: ['m1'], product })
  const m1 = cluster.host('m1')
  using users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), loadImages([m1], 'postgres')])
  mkdirSync(join(users.directory, 'app'))
  for (const [code, sql] of Object.entries({ one: CREATE_TABLES, two: DROP_EMAIL })) {
    for (const [path, text] of Object.entries(shopFiles({ code, sql }))) users.write(path, text)
    await users.run('local', `${product}/bin/essaim stack deploy shop`)
  }
  assert.equal(await queryShop(m1, 'select * from customers'), 'Ada')

  const listTasks = () => m1.docker('service', 'ps', '--format', '{{.ID}} {{.DesiredState}}', 'shop_db')
  const tasks = await listTasks()
  await m1.killDaemon('SIGTERM')
  m1.product = PRODUCT
  await m1.startDaemon()
  await eventually('an incremental point', async () => {
    await users.run('local', 'essaim volume point create shop_db')
    return globSync(join(m1.dataRoot, 'volumes/@points/*/blocks.json')).length > 0
  })
  assert.equal(await listTasks(), tasks, 'the database keeps its task')
  await users.run('local', 'essaim stack rollback --data shop')
  assert.equal(await queryShop(m1, 'select * from customers'), 'Ada|ada@example.org')
})
