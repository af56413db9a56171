/** Upgrades and restores of real databases, in images that are laid out as other popular ones. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { inTask } from '../kit/backup-cluster.ts'
import { TestCluster } from '../kit/cluster.ts'
import { BITNAMI, HARDENED, IMMICH, POSTGIS, SUPABASE, withTimescale } from '../kit/database-layouts.ts'
import { LINUXSERVER_MARIADB, REDIS_8 } from '../kit/database-layouts.ts'
import { DATA, GuardedStack, loadBothVersions, NEXT_VERSION, type GuardedFile } from '../kit/guarded-stack.ts'
import { createScenario } from '../kit/replicated.ts'
import { tryEssaim } from '../kit/volumes.ts'

const UPGRADE = '--upgrade-database'
let cluster: TestCluster
const scenario = createScenario(() => cluster)
const start = (name: string, file: Partial<GuardedFile>) => new GuardedStack(cluster, name, file).start()

before(async () => {
  cluster = await TestCluster.start({ name: 'pgimages', hosts: ['m1'] })
  await Promise.all([cluster.formSwarm(['m1']), loadBothVersions(cluster)])
  await loadImages(cluster.hosts, 'redis', 'mariadb')
  await essaim('backup', 'enable', '--to', join(cluster.host('m1').host.stateDir, 'backups'))
})
after(() => cluster[Symbol.asyncDispose]())

async function essaim(...args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await tryEssaim(cluster.host('m1'), ...args)
  assert.equal(status, 0, stdout + stderr)
  return stdout.trim()
}

scenario("Immich's database is upgraded, although only its entrypoint writes the settings file", async () => {
  await using stack = await start('immich', { dockerfile: IMMICH })
  await stack.change(NEXT_VERSION, UPGRADE)
  assert.equal(await stack.check(), '17')
  assert.equal(await stack.database.query('show work_mem'), '16MB')
})

scenario("Bitnami's database is upgraded where it is, by a user without a name", async () => {
  await using stack = await start('bitnami', { dockerfile: BITNAMI, target: '/bitnami/postgresql' })
  await stack.change({ image: NEXT_VERSION.image }, UPGRADE)
  assert.equal(await stack.check(), '17')
})

scenario('a hardened image is upgraded without tar and grep, but not to another version of TimescaleDB', async () => {
  const withVersion = (version: string) => ({ dockerfile: withTimescale(version) + HARDENED })
  await using stack = await start('hardened', { ...withVersion('2.1'), target: NEXT_VERSION.target })
  await stack.database.query("create extension timescaledb; alter system set work_mem = '7MB'")
  assert.match(
    await stack.refuse({ ...NEXT_VERSION, ...withVersion('2.2') }, UPGRADE),
    /the new image has TimescaleDB 2.2, and a database has 2.1/,
  )
  await stack.change(NEXT_VERSION, UPGRADE)
  assert.equal(await stack.check(), '17')
  assert.equal(await stack.database.query('show work_mem'), '7MB')
})

scenario("PostGIS's template database and a user's rows in its table are upgraded", async () => {
  await using stack = await start('postgis', { dockerfile: POSTGIS })
  await stack.database.query('insert into spatial_ref_sys values (990000)')
  await stack.change(NEXT_VERSION, UPGRADE)
  assert.equal(await stack.check(), '17')
  assert.equal(await stack.database.query('select sum(srid) from spatial_ref_sys'), String(4326 + 990_000))
  const isTemplate = "select datistemplate from pg_database where datname = 'template_postgis'"
  assert.equal(await stack.database.query(isTemplate), 't')
})

/** Writes a project whose service `db` is built from the Dockerfile. Returns the arguments that deploy it. */
function writeProject(stack: string, dockerfile: string, db: object): readonly string[] {
  const directory = join(cluster.host('m1').host.stateDir, stack)
  mkdirSync(join(directory, 'db'), { recursive: true })
  writeFileSync(join(directory, 'db/Dockerfile'), dockerfile)
  const file = join(directory, 'compose.yaml')
  writeFileSync(file, JSON.stringify({ services: { db: { build: 'db', ...db } }, volumes: { data: {}, other: {} } }))
  return ['stack', 'deploy', '--resolve-image=never', '-c', file, stack]
}

const QUICK = { deploy: { update_config: { monitor: '1s' } } }

scenario(
  "Redis 8 keeps the keys in the volume that only its predecessor's image declared, and is backed up",
  async () => {
    const m1 = cluster.host('m1')
    const ask = (command: string) => inTask(m1, 'kv_db', `redis-cli -e ${command}`)
    const deploy = (image: string) => essaim(...writeProject('kv', REDIS_8, { ...QUICK, build: undefined, image }))
    await deploy('redis:7')
    await ask('set note kept')
    await essaim('build', '--tag', 'redis:8', join(m1.host.stateDir, 'kv/db'))
    await deploy('redis:8')
    assert.equal(await ask('get note'), 'kept')

    const volume = await m1.docker('volume', 'ls', '--quiet', '--filter', 'name=kv_db')
    await ask('set note saved')
    await essaim('backup', 'now', volume)
    await ask('flushall')
    await essaim('backup', 'restore', volume)
    assert.equal(await ask('get note'), 'saved')
  },
)

scenario("linuxserver.io's MariaDB is recognised behind its supervisor, and guarded", async () => {
  const write = (source: string) =>
    writeProject('lsio', LINUXSERVER_MARIADB, {
      ...QUICK,
      volumes: [`${source}:/config`],
      healthcheck: { test: 'mariadb-admin ping', start_period: '5m', start_interval: '1s' },
    })
  await essaim(...write('data'))
  await essaim('backup', 'now', 'lsio_data')
  assert.match(await essaim('backup', 'test', 'lsio_data'), /passed: the service started on the restored/)
  const { status, stdout, stderr } = await tryEssaim(cluster.host('m1'), ...write('other'))
  assert.notEqual(status, 0)
  assert.match(stdout + stderr, /would start without its data in lsio_data/)
})

scenario("Supabase's dump is restored after its first start, whether its check fails or passes meanwhile", async () => {
  const labels = {
    'essaim.backup.dump': 'pg_dump -U postgres',
    // The first server has no TCP port.
    'essaim.backup.restore': 'psql -U postgres -h localhost -v ON_ERROR_STOP=1',
  }
  const db = {
    environment: { POSTGRES_PASSWORD: 'secret' },
    volumes: [`data:${DATA}`],
    deploy: { labels },
  }
  const deploy = (service: object) => essaim(...writeProject('supabase', `FROM postgres:15${SUPABASE}`, service))
  const query = async (sql: string) => {
    const m1 = cluster.host('m1')
    const container = await m1.docker('ps', '--quiet', '--filter', 'label=com.docker.swarm.service.name=supabase_db')
    return await m1.docker('exec', container, 'psql', '-U', 'postgres', '-h', 'localhost', '-Atc', sql)
  }
  await deploy(db)
  await query("create table notes as select 'kept'")
  await essaim('backup', 'now', 'supabase_data')
  await query('delete from notes')
  await essaim('backup', 'restore', 'supabase_data')
  assert.equal(await query('table notes'), 'kept')
  await deploy({ ...db, healthcheck: { test: 'pg_isready -U postgres', interval: '1s', retries: 2 } })
  assert.match(await essaim('backup', 'test', 'supabase_data'), /passed: the service read the dump/)
})
