/** Migrations destroy data in PostgreSQL and in a volume on another node, and docs/guides/undo.md brings it back. */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { inTask } from '../kit/backup-cluster.ts'
import { ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { CREATE_TABLES, DROP_EMAIL, queryShop, shopFiles, type ShopVersion } from '../kit/migrating-shop.ts'
import { commandsOf } from '../kit/page.ts'
import { TestUsers } from '../kit/users.ts'

const ROLL_BACK = commandsOf(join(ROOT, 'docs/guides/undo.md')).get('A migration has destroyed data')![0]!

let cluster: TestCluster
let users: TestUsers
let m1: TestHost
let w1: TestHost

const run = (command: string): Promise<string> => users.run('local', `${command} 2>&1`)
const readCustomers = (): Promise<string> => queryShop(w1, 'select * from customers')
const readCodeAndUploads = (): Promise<string> => inTask(m1, 'shop_web', 'echo $(cat /code) $(ls /uploads)')

function deploy(version: ShopVersion): Promise<string> {
  for (const [path, text] of Object.entries(shopFiles({ databaseRole: 'worker', ...version }))) users.write(path, text)
  return run('essaim stack deploy shop')
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2rdata', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  users = new TestUsers(cluster, m1)
  mkdirSync(join(users.directory, 'app'))
  await Promise.all([cluster.formSwarm(['m1']), loadImages([m1], 'postgres')])
  await deploy({ code: 'one', sql: CREATE_TABLES, script: 'touch /uploads/logo' })
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('a rollback with data brings back a dropped column and deleted files, and the new code never sees them', async () => {
  const deployed = await deploy({ code: 'two', sql: DROP_EMAIL, script: 'rm /uploads/logo' })
  for (const name of ['shop_db', 'shop_uploads']) assert.ok(deployed.includes(`+ restore point ${name}`), deployed)
  assert.equal(await readCustomers(), 'Ada')
  assert.match(await run('essaim stack rollback --dry-run shop'), /shop_migrate of release 2 stays in place/)

  assert.match(await run(ROLL_BACK), /volume shop_db \(returns to 20/)
  assert.equal(await readCustomers(), 'Ada|ada@example.org')
  assert.equal(await readCodeAndUploads(), 'one logo')
  assert.equal(await queryShop(w1, 'select distinct code from visits'), 'one')
})

test("a deployer's second rollback with data only names the command that undoes the first", async () => {
  await run('essaim api enable')
  await users.add('dev', '--role deployer --stack shop')
  await assert.rejects(users.run('dev', ROLL_BACK), /to undo it, run "essaim stack rollback --data shop 2"/)
  await users.run('dev', `${ROLL_BACK} 2`)
  assert.equal(await readCustomers(), 'Ada')
  assert.equal(await readCodeAndUploads(), 'two')
})

test('a database returns to its old image and its files after the new image has corrupted them', async () => {
  const entrypoint = '["sh", "-c", "rm -r /var/lib/postgresql/data/base; exit 1", "--"]'
  users.write('app/Dockerfile', `FROM postgres:15\nENTRYPOINT ${entrypoint}\nCMD ["postgres"]`)
  // The stack is delegated by now, and no registry has this image.
  await run('essaim build --quiet --tag postgres:15.99 app; essaim stack grant shop --image postgres')
  await queryShop(w1, "insert into customers values ('Grace') returning name")
  const failed = deploy({ code: 'two', sql: DROP_EMAIL, script: 'rm /uploads/logo', databaseImage: 'postgres:15.99' })
  await assert.rejects(failed, /essaim stack rollback --data shop 4/)

  await run(ROLL_BACK)
  assert.equal(await readCustomers(), 'Ada\nGrace')
})

test('the point follows a database that the same release moves to another node', async () => {
  await deploy({ code: 'three', sql: 'delete from customers', databaseRole: 'manager' })
  assert.equal(await queryShop(m1, 'select count(*) from customers'), '0')
  assert.match(await run('essaim volume history shop_db'), /restore point before release 7 .* m1/)
})
