/** Databases whose command hides their server, and edits that would leave a database's data behind. With PostgreSQL. */
import assert from 'node:assert/strict'
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { backupsOf, failure, inTask, shell } from '../kit/backup-cluster.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { listProblems, statusSays } from '../kit/monitoring.ts'
import { createScenario } from '../kit/replicated.ts'
import { runningTask, taskSays } from '../kit/volumes.ts'

const DATA = '/var/lib/postgresql/data'
const ENV = '--env POSTGRES_PASSWORD=secret --env POSTGRES_INITDB_ARGS=--no-sync'
const PSQL = 'psql -h 127.0.0.1 -U postgres -qAtc'
const START = 'export PGDATA=/srv/15/main\nexec docker-entrypoint.sh postgres\n'
/** Essaim does not read the scripts of other interpreters. The image has none, so this one is a link to the shell. */
const HIDING = `#!/s/perl\n${START}`
const SCRIPTS = {
  'start.sh': `#!/bin/sh\n${START}`,
  supervisord: HIDING,
  'start.pl': HIDING,
  'entrypoint.sh': '#!/bin/bash\ninit() { trap exit INT; }\ninit\nsleep 9999 & wait\n',
}
let cluster: TestCluster
let m1: TestHost
let directory: string
const scenario = createScenario(() => cluster)

before(async () => {
  cluster = await TestCluster.start({ name: 'dbmist', hosts: ['m1'] })
  m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), loadImages([m1], 'postgres')])
  directory = join(m1.host.stateDir, 'scripts')
  mkdirSync(directory)
  symlinkSync('/bin/bash', join(directory, 'perl'))
  for (const [name, text] of Object.entries(SCRIPTS)) writeFileSync(join(directory, name), text, { mode: 0o755 })
})
after(() => cluster[Symbol.asyncDispose]())

const create = (name: string, flags: string): Promise<string> =>
  shell(m1, `docker service create --detach --no-resolve-image --name ${name} ${ENV} ${flags}`)
const createWith = (name: string, entrypoint: string): Promise<string> =>
  create(
    name,
    `--mount src=rows,dst=/srv --mount type=bind,src=${directory},dst=/s,ro --entrypoint '${entrypoint}' postgres:15`,
  )
const query = (service: string, sql: string): Promise<string> => inTask(m1, service, `${PSQL} '${sql}'`)
const runServer = (): Promise<string> =>
  failure(m1, 'docker run --rm --volume rows:/pg --env PGDATA=/pg/15/main postgres:15')

scenario('a renamed service with a new command waits, whichever script or supervisor starts the server', async () => {
  await createWith('first', '/s/start.pl')
  await query('first', 'create table if not exists kept as select 7 as n')
  await createWith('twin', '/s/start.pl')
  await taskSays(m1, 'twin', /^database in use by first\.1/)
  await m1.docker('service', 'rm', 'twin')
  let old = 'first'
  for (const [name, entrypoint] of Object.entries({
    second: 'sh /s/start.sh',
    third: '/s/supervisord -n',
    last: '/s/start.sh',
  })) {
    await createWith(name, entrypoint)
    await taskSays(m1, name, new RegExp(`^database in use by ${old}\\.1: .* volume rows`))
    await m1.docker('service', 'rm', old)
    assert.equal(await query(name, 'table kept'), '7')
    old = name
  }
})

scenario('sidecars in the image of the database run beside it, also with a script called entrypoint', async () => {
  const mounts = `--mount src=rows,dst=${DATA} --mount type=bind,src=${directory}/entrypoint.sh,dst=/entrypoint.sh`
  await create('sidecar', `--replicas 2 ${mounts} --entrypoint /entrypoint.sh postgres:15`)
  for (const slot of [1, 2]) await runningTask(cluster, m1, 'sidecar', slot)
  assert.deepEqual(
    (await listProblems(m1)).filter(({ Kind }) => Kind === 'volume'),
    [],
  )
  await m1.docker('service', 'rm', 'sidecar', 'last')
  await eventually('the containers to end', async () => (await m1.docker('ps', '--quiet')) === '')
})

scenario('a server that was started with docker exec keeps others away until it has stopped', async () => {
  await shell(m1, 'docker run --detach --name box --volume rows:/srv postgres:15 sleep 9999')
  const control = (verb: string) =>
    shell(m1, `docker exec -u postgres box pg_ctl -D /srv/15/main -l /dev/null -t 300 ${verb}`)
  await control('start')
  assert.match(await runServer(), /database in use by box/)
  await createWith('patient', '/s/start.sh')
  await taskSays(m1, 'patient', /^database in use by box/)
  await control('stop')
  assert.equal(await query('patient', 'table kept'), '7')
  await shell(m1, 'docker rm --force box', 'docker service rm patient')
})

scenario('a database that misses its mount keeps its files, or else is a problem whose backup is not ok', async () => {
  await shell(m1, `essaim backup enable --to ${join(m1.host.stateDir, 'backups')}`)
  await create('typo', '--mount src=typo,dst=/var/lib/postgres/data postgres:15')
  await create('above', '--mount src=above,dst=/var/lib/postgresql postgres:15')
  const beside = `dst=${DATA} --env PGDATA=/tmp/pgdata --user postgres postgres:15`
  await create('beside', `--mount src=beside,${beside}`)
  // A directory that a script replaces cannot be a mount point.
  await create('layer', `--mount src=layer,${beside} sh -c 'rm -rf /tmp/pgdata; exec docker-entrypoint.sh postgres'`)
  await create('moved', '--env PGDATA=/pgdata postgres:15')
  for (const name of ['typo', 'above', 'beside', 'moved']) {
    await query(name, 'create table if not exists kept as select 8 as n')
    await shell(m1, `docker service update --force --update-monitor 1ms ${name}`)
    assert.equal(await query(name, 'select n from kept'), '8')
  }
  await query('layer', 'select 1')
  await statusSays(m1, /Service layer loses .* \/tmp\/pgdata[, ]/)
  await backupsOf(m1, 'layer')
  assert.match(await failure(m1, 'essaim backup now layer'), /mount the volume at \/tmp\/pgdata$/m)
  assert.equal((await listProblems(m1)).filter(({ Kind }) => Kind === 'volume').length, 1)
  await m1.docker('service', 'rm', 'typo', 'above', 'beside', 'moved', 'layer')
})

/** Writes the stack's file, and returns the command that deploys it. */
function deploy(client: string, { name = 'db', volume = 'data', env = {} }): string {
  const environment = { POSTGRES_PASSWORD: 'secret', POSTGRES_INITDB_ARGS: '--no-sync', ...env }
  const service = { image: 'postgres:15', environment, volumes: [`${volume}:${DATA}`] }
  const path = join(directory, 'stack.yaml')
  writeFileSync(path, JSON.stringify({ services: { [name]: service }, volumes: { [volume]: {} } }))
  return `${client} stack deploy --resolve-image never --prune -c ${path} shop`
}

scenario(
  'essaim asks before an edit starts a database without its data, and the node rejects it for docker',
  async () => {
    await shell(m1, deploy('essaim', {}))
    await query('shop_db', 'create table if not exists kept as select 8 as n')
    const env = { PGDATA: `${DATA}/pgdata` }
    for (const edit of [{ env }, { volume: 'pg' }, { name: 'pg', volume: 'pg' }])
      assert.match(await failure(m1, deploy('essaim', edit)), /would start without its data in shop_data/)
    assert.match(
      await shell(m1, deploy('docker', { volume: 'pg' })),
      /shop_db: the database would start without its data in shop_data/,
    )
    await taskSays(m1, 'shop_db', /^database not found/)
    await m1.docker('service', 'rollback', '--detach', 'shop_db')
    assert.equal(await query('shop_db', 'table kept'), '8')
  },
)

scenario('a release renames a database, and a rollback renames it back, with the rows of both', async () => {
  await shell(m1, deploy('essaim', { name: 'pg' }))
  await query('shop_pg', 'update kept set n = 9')
  await shell(m1, 'essaim stack rollback shop')
  assert.equal(await query('shop_db', 'table kept'), '9')
})
