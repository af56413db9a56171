/** Real databases whose files are in their image's `VOLUME`, without a named volume there. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { protectedVolume, untilReplicated } from '../kit/replicated.ts'
import { Shell } from '../kit/shell.ts'
import { TestUsers } from '../kit/users.ts'
import { runningTask, volumesNamed, type RunningTask } from '../kit/volumes.ts'
import { loadImages } from './images.ts'

const MARIADB = 'mariadb -h 127.0.0.1 -ushop -psecret shop --skip-column-names -e'
const PSQL = 'PGPASSWORD=secret psql -h 127.0.0.1 -U postgres -qAt -c'
const COUNT_TABLES = "select count(*) from pg_tables where tablename = 'orders'"

const toService = (name: string, version: number, labels = ''): string => `
  ${name}:
    image: mariadb:10.11
    environment: { MARIADB_ROOT_PASSWORD: root, MARIADB_DATABASE: shop, MARIADB_USER: shop, MARIADB_PASSWORD: secret, V: '${version}' }
    volumes: ['${name}:/dumps']
    deploy: { update_config: { monitor: 1ms }, placement: { constraints: [node.role==worker] }, labels: [${labels}] }`
const toCompose = (...services: readonly string[]): string => `
volumes:
  new: { driver: replicated, driver_opts: { every: 1s, wait: 12s } }
  old: { driver: replicated, driver_opts: { every: 1s, wait: 12s } }
services:${services.join('')}`

let cluster: TestCluster
let m1: TestHost
let sh: Shell

before(async () => {
  cluster = await TestCluster.start({ name: 'aunnamed', hosts: ['m1', 'w1', 'w2'] })
  m1 = cluster.host('m1')
  sh = new Shell(m1)
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'mariadb', 'postgres', 'redis', 'etcd')])
})
after(async () => {
  sh[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

function run(service: string, script: string): Promise<string> {
  return eventually(`"${script}" to succeed in ${service}`, async () => {
    const { host, container } = await runningTask(cluster, m1, service)
    return await host.docker('exec', container, 'sh', '-ec', script)
  })
}

async function deploy(...services: readonly string[]): Promise<void> {
  sh.write('compose.yaml', toCompose(...services))
  await sh.run('essaim stack deploy shop')
}

/** Runs the action, and waits until the service has another task. */
async function replace(service: string, action: (task: RunningTask) => Promise<unknown>): Promise<void> {
  const old = await runningTask(cluster, m1, service)
  await action(old)
  await eventually('a new task', async () => (await runningTask(cluster, m1, service)).id !== old.id)
}

test("PostgreSQL of Docker's client keeps its rows through an update and a crash, and they go with the service", async () => {
  const create = 'docker service create -d --name pg --restart-delay 1s --env POSTGRES_PASSWORD=secret postgres:15 2>&1'
  let output = await sh.run(create)
  await run('pg', `${PSQL} 'create table if not exists orders as select 7 as n'`)
  await replace('pg', async () => (output += await sh.run('docker service update -d --env-add V=2 pg 2>&1')))
  assert.equal(await run('pg', `${PSQL} "${COUNT_TABLES}"`), '1')
  await replace('pg', ({ host, container }) => host.docker('kill', container))
  assert.equal(await run('pg', `${PSQL} 'select n from orders'`), '7')
  assert.doesNotMatch(output, /volume/)
  assert.equal(
    await m1.docker('service', 'inspect', '-f', '{{json .Spec.TaskTemplate.ContainerSpec.Mounts}}', 'pg'),
    'null',
  )

  await sh.run(`docker service rm pg; ${create}`)
  assert.equal(await run('pg', `${PSQL} "${COUNT_TABLES}"`), '0')
  await sh.run('docker service rm pg')
  await eventually('the removal', async () => (await volumesNamed(m1, 'pg.var-lib-postgresql-data.1')).length === 0)
})

test("a deployer's PostgreSQL keeps its rows through `docker stack deploy`, and they go with the stack", async () => {
  using users = new TestUsers(cluster, m1)
  await users.run('local', 'essaim api enable')
  await users.add('dev', '--role deployer --stack team', '--image postgres')
  const db = { image: 'postgres:15', environment: { POSTGRES_PASSWORD: 'secret', V: '$V' } }
  users.write('stack.yaml', JSON.stringify({ services: { db } }))
  await users.run('dev', 'V=1 docker stack deploy -c stack.yaml team')
  await run('team_db', `${PSQL} 'create table if not exists orders as select 7 as n'`)
  await replace('team_db', () => users.run('dev', 'V=2 docker stack deploy -c stack.yaml team'))
  assert.equal(await run('team_db', `${PSQL} "${COUNT_TABLES}"`), '1')
  await users.run('dev', 'docker stack rm team')
  await eventually(
    'the removal',
    async () => (await volumesNamed(m1, 'team_db.var-lib-postgresql-data.1')).length === 0,
  )
})

test("etcd of Docker's client keeps its keys through an update, although its image declares no volume", async () => {
  await sh.run('docker service create -d --name etcd --user 1001 quay.io/coreos/etcd:v3.4.23')
  await run('etcd', 'etcdctl put key value')
  await replace('etcd', () => sh.run('docker service update -d --env-add V=2 etcd'))
  assert.equal(await run('etcd', 'etcdctl get key --print-value-only; echo end'), 'value\nend')
  await sh.run('docker service rm etcd')
})

test('etcd of a release keeps its keys, also as another user than root, and without a named directory', async () => {
  const image = 'quay.io/coreos/etcd:v3.4.23'
  const deployEtcd = (V: string): Promise<string> => {
    const common = { image, user: '1001', environment: { V }, deploy: { update_config: { monitor: '1ms' } } }
    const named = { ...common, command: 'etcd --data-dir /tmp/keys' }
    sh.write('keys.yaml', JSON.stringify({ services: { named, plain: { ...common, command: 'etcd --name one' } } }))
    return sh.run('essaim stack deploy -c keys.yaml keys 2>&1')
  }
  const services = ['keys_named', 'keys_plain']
  await deployEtcd('1')
  for (const name of services) await run(name, 'etcdctl put key value')
  assert.doesNotMatch(await deployEtcd('2'), /empty/)
  for (const name of services) assert.equal(await run(name, 'etcdctl get key --print-value-only; echo .'), 'value\n.')
  await sh.run('essaim stack rm keys')
})

test("Redis of Docker's client starts empty after an update, as in Swarm", async () => {
  await sh.run('docker service create -d --name cache redis')
  await run('cache', 'redis-cli set key value && redis-cli save | grep OK')
  await replace('cache', () => sh.run('docker service update -d --env-add V=2 cache'))
  assert.equal(await run('cache', 'redis-cli dbsize'), '0')
  await sh.run('docker service rm cache')
})

test('MariaDB beside a replicated volume keeps its rows through an update and a failover, also if it ran before', async () => {
  const services = ['shop_new', 'shop_old']
  const listTables = (): Promise<string[]> => Promise.all(services.map((name) => run(name, `${MARIADB} 'show tables'`)))
  await deploy(toService('new', 1), toService('old', 1, 'essaim.volume.scratch=/var/lib/mysql'))
  for (const name of services) await run(name, `${MARIADB} 'create table orders (n int)'`)

  const { id } = await runningTask(cluster, m1, 'shop_old')
  await deploy(toService('new', 1), toService('old', 1))
  assert.equal((await runningTask(cluster, m1, 'shop_old')).id, id, 'the adoption has restarted the task')
  await deploy(toService('new', 2), toService('old', 2))
  assert.deepEqual(await listTables(), ['orders', 'orders'])

  const { host } = await runningTask(cluster, m1, 'shop_old')
  await sh.run(`essaim volume move shop_new ${host.name}`)
  const volumes = services.flatMap((name) => [name, `${name}.var-lib-mysql.1`])
  for (const name of volumes) await protectedVolume(m1, name)
  await Promise.all(volumes.map((name) => untilReplicated(m1, name)))
  await host.host.kill()
  for (const name of services)
    await eventually('the failover', async () => (await runningTask(cluster, m1, name)).host !== host)
  assert.deepEqual(await listTables(), ['orders', 'orders'])
})
