/**
 * A new major version of a real PostgreSQL, while a client writes rows. test/long/database-upgrades.test.ts has more.
 */
import assert from 'node:assert/strict'
import { after, before } from 'node:test'
import { TestCluster } from '../kit/cluster.ts'
import { DATA, GuardedStack, loadBothVersions, NEXT_VERSION } from '../kit/guarded-stack.ts'
import { createScenario } from '../kit/replicated.ts'
import { TestUsers } from '../kit/users.ts'
import { taskSays } from '../kit/volumes.ts'

let cluster: TestCluster
let stack: GuardedStack
const scenario = createScenario(() => cluster)

before(async () => {
  cluster = await TestCluster.start({ name: 'e2pgup', hosts: ['m1'] })
  await Promise.all([cluster.formSwarm(['m1']), loadBothVersions(cluster)])
  stack = await new GuardedStack(cluster, 'shop').start()
})
after(() => cluster[Symbol.asyncDispose]())

scenario('a new major version is refused while the old server runs, and the message names the upgrade', async () => {
  const output = await stack.refuse({ image: 'postgres:17' })
  assert.match(output, /PostgreSQL 17 cannot open the files of version 15 .*essaim stack deploy --upgrade-database/)
  assert.match(await stack.change({}), /is complete|Nothing to change/)
})

scenario(
  "docker's client cannot start the database on an empty directory, and the old server keeps running",
  async () => {
    const { container } = await stack.findContainer('db')
    await stack.deploy('docker', { pgdata: `${DATA}/new` })
    await taskSays(cluster.host('m1'), 'shop_db', /^database not found in \S+new: it was in shop_data/)
    await stack.change({})
    assert.equal((await stack.findContainer('db')).container, container)
  },
)

scenario('rows in the table of an extension stop the upgrade, while the old server keeps running', async () => {
  // This is how pgmq creates a queue.
  await stack.database.query('create extension hstore;')
  await stack.database.query("create table queue as select 'mail' as job; alter extension hstore add table queue;")
  assert.match(await stack.refuse(NEXT_VERSION, '--upgrade-database'), /would lose data of the table \w+.public.queue/)
  await stack.database.query('alter extension hstore drop table queue')
})

scenario('a deployer reads the output of that failed upgrade, and a viewer finds it in no route', async () => {
  using users = new TestUsers(cluster, cluster.host('m1'))
  await users.run('local', 'essaim api enable')
  // The next case deploys another version, and cannot reach Docker Hub.
  await Promise.all([
    users.add('ci', '--role deployer --stack shop', '--image postgres'),
    users.add('guest', '--role viewer --stack shop'),
  ])
  const paths = [
    '/history',
    '/stacks/shop/releases',
    '/swarm/volumes',
    '/status',
    '/stacks',
    '/services',
    '/tasks',
    '/volumes',
    '/logs?stack=shop',
    `/events?since=1&until=${Math.floor(Date.now() / 1_000)}`,
  ]
  const listQuotingPaths = async (user: string): Promise<readonly string[]> => {
    const responses = await Promise.all(paths.map((path) => users.client(user).ok(`GET ${path}`)))
    return paths.filter((_, index) => responses[index]?.text.includes('public.queue'))
  }
  assert.ok((await listQuotingPaths('ci')).includes('/stacks/shop/releases'))
  assert.deepEqual(await listQuotingPaths('guest'), [])
})

scenario('--upgrade-database brings rows, roles, passwords, databases, extensions and settings along', async () => {
  await stack.database.query(String.raw`
    create role anna login password 'hers'; create database "old books" owner anna;
    alter system set work_mem = '7MB'; alter database postgres set lock_timeout = '9s';
    \connect "old books"
    create extension citext; create table books (id serial, title citext); alter table books owner to anna;
    insert into books (title) values ('Émile');`)
  const output = await stack.change(NEXT_VERSION, '--upgrade-database')
  assert.match(output, /the database is down while/)
  assert.equal(await stack.check(), '17')
  const found = await stack.database.query(String.raw`
    \connect postgres
    show lock_timeout; show work_mem;
    \connect "host=shop_db dbname='old books' user=anna password=hers"
    select title, nextval('books_id_seq') from books where title = 'ÉMILE';`)
  assert.equal(found, '9s\n7MB\nÉmile 2')
  const [kept = assert.fail(output)] = /shop_data\.before-upgrade-\w+/.exec(output) ?? []
  const read = ['run', '--rm', '--volume', `${kept}:/old`, 'postgres:15', 'cat', '/old/PG_VERSION']
  assert.equal(await cluster.host('m1').docker(...read), '15')
})
