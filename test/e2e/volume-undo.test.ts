/** Runs the commands of docs/guides/undo.md on PostgreSQL. The data is on a worker. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { VolumeHistory } from '../../src/shared/api-types/volume-history.ts'
import { loadImages } from '../apps/images.ts'
import { eventually, PRODUCT, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { Shell } from '../kit/shell.ts'
import { Terminal } from '../kit/terminal.ts'
import { TestUsers } from '../kit/users.ts'
import { runningTask, volumesNamed } from '../kit/volumes.ts'

const GUIDE = join(ROOT, 'docs/guides/undo.md')
const commands = (heading: string): readonly string[] =>
  commandsOf(GUIDE).get(heading) ?? assert.fail(`no commands in "${heading}"`)
const OF_SHOP = 'com.docker.stack.namespace=shop'
const CREATE_WEB = `docker service create --detach --name shop_web --network shop_default --label ${OF_SHOP} --stop-signal KILL --mount src=shop_uploads,dst=/uploads,volume-label=${OF_SHOP} postgres:15 sleep 9999`

let cluster: TestCluster
let m1: TestHost
let w1: TestHost
let shell: Shell
let users: TestUsers
let filledAtMs: number
/** Stands for the guide's "10m". */
let beforeMistake: string

async function inTask(service: string, ...command: readonly string[]): Promise<string> {
  const { host, container } = await runningTask(cluster, m1, service)
  return await host.docker('exec', container, ...command)
}
const sql = (text: string): Promise<string> =>
  eventually('the database to respond', () =>
    inTask('shop_db', 'psql', '-h', '127.0.0.1', '-U', 'postgres', '-Atc', text),
  )
const readOrders = (): Promise<string> => sql("select string_agg(id::text, ',' order by id) from orders")
async function historyOf(volume: string) {
  const history = (await m1.api('GET', `/volume-history?volume=${volume}`)).body as VolumeHistory
  return 'Entries' in history ? history.Entries : assert.fail(`no response from ${history.SilentNodes.join()}`)
}
const untilGone = (name: string) =>
  eventually(`${name} to be gone`, async () => (await volumesNamed(m1, name)).length === 0)

async function removeWeb(): Promise<void> {
  await m1.docker('service', 'rm', 'shop_web')
  await eventually('the prune', async () =>
    (await w1.docker('volume', 'prune', '-f', '--filter', 'all=true')).includes('shop_uploads'),
  )
  await untilGone('shop_uploads')
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2undo', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  await Promise.all([cluster.formSwarm(['m1']), loadImages([m1, w1], 'postgres')])
  shell = new Shell(m1)
  users = new TestUsers(cluster, m1)
  shell.write('compose.yaml', /```yaml\n(.*?)```/s.exec(readFileSync(GUIDE, 'utf8'))![1]!)
  await shell.run(`docker node update --availability pause m1; docker stack deploy -c compose.yaml shop; ${CREATE_WEB}`)
  await sql('create table orders as select generate_series(1, 3) as id')
  filledAtMs = Date.now()
  await inTask(
    'shop_web',
    'sh',
    '-c',
    'mkdir /uploads/a; echo photo > /uploads/a/1; ln -s a/1 /uploads/link; chown -R 33 /uploads',
  )
  await shell.run('essaim api enable')
  // The tests create the services again, and cannot reach Docker Hub.
  await users.add('anna', '--role deployer --stack shop', '--image postgres')
  await users.add('mallory', '--role deployer --stack blog')
})

after(async () => {
  users[Symbol.dispose]()
  shell[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test("no Docker client removes a service's volume at 0 replicas, but essaim volume rm --force does", async () => {
  assert.match(
    (await shell.try('essaim volume rm --force shop_uploads')).stderr,
    /in use by service shop_web.*scale it to 0/,
  )
  await m1.docker('service', 'scale', '--detach', 'shop_web=0')
  await eventually(
    'the container to be gone',
    async () => (await w1.docker('ps', '-aq', '--filter', 'name=shop_web')) === '',
  )
  const { status, body } = await w1.api('DELETE', '/volumes/shop_uploads?force=1')
  assert.equal(status, 409)
  assert.match(JSON.stringify(body), /essaim volume rm --force shop_uploads/)
  await assert.rejects(users.run('anna', 'docker volume rm --force shop_uploads'), /in use by service shop_web/)
  await shell.run('essaim volume rm --force shop_uploads; docker service scale --detach shop_web=1')
  assert.equal(await inTask('shop_web', 'ls', '/uploads'), '')
})

test('only a deployer of its stack sees a removed volume, and restores it in the place of the new one', async () => {
  assert.doesNotMatch(await users.run('mallory', 'essaim volume history'), /shop/)
  const point = (await historyOf('shop_uploads'))[0]!.ID
  await assert.rejects(
    users.run('mallory', `essaim volume restore --point ${point} --as blog_loot shop_uploads`),
    /has no restore point/,
  )
  await assert.rejects(users.run('anna', 'essaim volume restore --as blog_uploads shop_uploads'), /another stack/)
  await users.run('anna', 'essaim volume restore shop_uploads')
  assert.equal(
    await inTask('shop_web', 'sh', '-c', 'cat /uploads/link; stat -c %u /uploads /uploads/a'),
    'photo\n33\n33',
  )
  assert.deepEqual(
    (await historyOf('shop_uploads')).map(({ Kind }) => Kind),
    ['replaced'],
  )
})

test('a failed restore into a new volume names its reason, and leaves no volume', async () => {
  const { ID, KeptAs } = (await historyOf('shop_uploads'))[0]!
  await w1.docker('run', '--detach', '--name', 'reader', '--volume', `${KeptAs}:/old`, 'postgres:15', 'sleep', '999')
  const { stderr } = await shell.try(`essaim volume restore --point ${ID} --as shop_copy shop_uploads`)
  assert.match(stderr, /nothing was changed: a container uses volume shop_uploads\.before-restore/)
  assert.deepEqual(await volumesNamed(m1, 'shop_copy'), [])
  await w1.docker('rm', '--force', 'reader')
  await eventually('the removal', () => shell.run(`essaim volume rm --purge ${KeptAs}`))
})

test('a pruned volume comes back, until it is purged', async () => {
  await removeWeb()
  using onWorker = new Shell(w1)
  assert.match(await onWorker.run(commands('What is kept, and for how long').join('\n')), /shop_uploads +removed +1 /)
  await onWorker.run('docker volume create shop_uploads; essaim volume rm --purge shop_uploads')
  await onWorker.run('docker volume create shop_uploads; essaim volume prune --all --force --purge')
  await untilGone('shop_uploads')
  for (const each of [onWorker, shell])
    for (const flags of ['--purge', '--purge --force'])
      assert.match((await each.try(`essaim volume rm ${flags} shop_uploads`)).stderr, /that name is kept: removed-\w+/)
  assert.match(await shell.run(commands('You have removed a volume').join('\n')), /^removed-\w+ .* shop_uploads .*w1/m)
  await shell.run(CREATE_WEB)
  assert.equal(await inTask('shop_web', 'cat', '/uploads/link'), 'photo')
  await removeWeb()
  const [{ ID } = assert.fail()] = await historyOf('shop_uploads')
  await shell.run(`essaim volume rm --purge ${ID}; ${CREATE_WEB}`)
  await inTask('shop_web', 'touch', '/uploads/new')
  await m1.docker('service', 'rm', 'shop_web')
  await eventually('the purge', () => shell.run(commands('Delete data permanently').join('\n')))
  assert.match((await shell.try('essaim volume restore shop_uploads')).stderr, /has nothing to restore/)
  await eventually(
    'the records to be gone',
    async () => readdirSync(join(w1.dataRoot, 'volumes/@removed')).length === 0,
  )
})

test('a second server shows the rows from before a DELETE, while the first keeps running', async () => {
  const hasPoint = async (): Promise<boolean> =>
    (await historyOf('shop_db')).some(({ Time }) => Date.parse(Time) > filledAtMs + 2_000)
  await eventually('the point of the next minute', hasPoint, 90_000)
  beforeMistake = new Date().toISOString()
  await sql('delete from orders; insert into orders values (4)')
  const dump = commands('You need only some of the old data').join('\n').replace('10m', beforeMistake)
  assert.match(await users.run('anna', `${dump}; cat orders.sql`), /^1\n2\n3$/m)
  assert.equal(await readOrders(), '4')
})

test('a restore brings deleted rows back, and its undo asks at a terminal', async () => {
  const { stdout, stderr } = await shell.try(
    commands('You have deleted rows or files').join('\n').replace('10m', beforeMistake),
  )
  assert.match(stdout, /ago +restore point .*shop_db on w1: restored as of/s, stderr)
  assert.equal(await readOrders(), '1,2,3')
  const undo = /To undo this: (.*)/.exec(stderr)![1]!
  assert.deepEqual([undo.replace(/\d{8}T\d{6}/, '20270131T031500')], commands('You have restored the wrong data'))
  for (const [answer, status, orders] of [
    ['n', 1, '1,2,3'],
    ['y', 0, '4'],
  ] as const) {
    using terminal = Terminal.run(join(PRODUCT, 'bin/essaim'), [
      '-H',
      `unix://${m1.socket}`,
      ...undo.split(' ').slice(1),
    ])
    await terminal.until(/shop_db on w1 returns to \S+, .* ago \(replaced data\).*Restore\? \[y\/N\]/s)
    terminal.type(`${answer}\n`)
    assert.equal(await terminal.ended, status, terminal.shown)
    assert.equal(await readOrders(), orders)
  }
})

test('a database comes back after its stack and its replicated volume were removed, and its node has crashed', async () => {
  await m1.docker('stack', 'rm', 'shop')
  await eventually('the removal', () => w1.docker('volume', 'rm', 'shop_db'))
  await w1.killDaemon('SIGKILL')
  await assert.rejects(shell.run('essaim volume history shop_db'), /the list is incomplete: .* on w1/)
  await w1.startDaemon()
  await untilGone('shop_db')
  await eventually('the restore', () => shell.run('essaim volume restore shop_db'))
  await shell.run('docker stack deploy -c compose.yaml shop')
  assert.equal(await readOrders(), '4')
})
