/**
 * Upgrades of a real PostgreSQL that fail, that are undone, and that come from git. A client writes rows throughout.
 */
import assert from 'node:assert/strict'
import { readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before } from 'node:test'
import { eventually } from '../kit/cluster.ts'
import { GitScene } from '../kit/git.ts'
import {
  DATA,
  GuardedStack,
  loadBothVersions,
  NEXT_VERSION,
  toCompose,
  type GuardedFile,
} from '../kit/guarded-stack.ts'
import { createScenario } from '../kit/replicated.ts'
import { taskSays } from '../kit/volumes.ts'

const UPGRADE = '--upgrade-database'
let scene: GitScene
const scenario = createScenario(() => scene.cluster)
const start = (name: string, file?: Partial<GuardedFile>) => new GuardedStack(scene.cluster, name, file).start()

before(async () => {
  scene = await GitScene.start('pgups')
  await loadBothVersions(scene.cluster)
  await scene.run('docker tag postgres:15 postgres:15.99')
})
after(() => scene[Symbol.asyncDispose]())

scenario('an upgrade that cannot succeed leaves the old version with all its rows', async () => {
  await using stack = await start('stays')
  assert.match(
    await stack.refuse({ image: 'postgres:17' }, UPGRADE),
    /mount the whole volume stays_data at \/var\/lib\/postgresql\b/,
  )
  assert.match(await stack.refuse(NEXT_VERSION), /do not confirm this, but add --upgrade-database/)
  // Version 17 no longer has this extension.
  await stack.database.query('create extension adminpack')
  assert.match(await stack.refuse(NEXT_VERSION, UPGRADE), /extension "adminpack" is not available/)
  // A dump leaves such a database out.
  await stack.database.query('drop extension adminpack; create database closed allow_connections false')
  assert.match(await stack.refuse(NEXT_VERSION, UPGRADE), /the new server lacks: database closed/)
  assert.match(await stack.change({ image: 'postgres:15.99' }, UPGRADE), /needed no upgrade/)
  assert.equal(await stack.check(), '15')
})

scenario('a built database in a subdirectory of a replicated volume is upgraded, and other files stay', async () => {
  await using stack = await start('built', { dockerfile: `ENV PGDATA=${DATA}/pg`, driver: 'replicated' })
  const exec = async (script: string) =>
    scene.host.docker('exec', (await stack.findContainer('db')).container, 'sh', '-c', script)
  await exec(`echo kept >${DATA}/notes`)
  assert.match(await stack.refuse({ image: 'postgres:17' }), /cannot open the files of version 15/)
  await stack.change({ image: 'postgres:17' }, UPGRADE)
  assert.equal(await stack.check(), '17')
  assert.equal(await exec(`cat ${DATA}/notes`), 'kept')
  assert.match(await stack.refuse({ image: 'postgres:15' }), /PostgreSQL 15 cannot open the files of version 17/)
})

scenario('only a rollback with data returns to the old version and its files, and its undo to the new', async () => {
  await using stack = await start('undone', { driver: 'replicated' })
  await stack.change(NEXT_VERSION, UPGRADE)
  assert.equal(await stack.check(), '17')
  assert.match(await scene.run('essaim stack rollback --dry-run undone 2>&1'), /the database undone_db stays as it is/)
  for (const [target, version] of [
    ['', /^t PostgreSQL 15/],
    ['2', /^t PostgreSQL 17/],
  ] as const) {
    await scene.run(`essaim stack rollback --data undone ${target}`)
    assert.match(await stack.database.query('select count(*) > 0, version() from ledger'), version)
    await stack.database.moreRows()
  }
})

scenario("a bot's commit is refused, its revert needs no consent, and --redeploy upgrades", async () => {
  await using stack = new GuardedStack(scene.cluster, 'bot', { pgdata: DATA })
  const files = (image: string) => ({ 'compose.yaml': toCompose('bot', { ...stack.file, image }) })
  scene.commit('bot', files('postgres:15'))
  await stack.start(() =>
    scene.run(
      `essaim stack grant bot --image postgres --network bot_db-net; essaim stack deploy ${scene.flags('bot')} bot`,
    ),
  )
  const { container } = await stack.findContainer('db')
  assert.match(
    (await scene.push('bot', files('postgres:17'))).Error ?? '',
    /stack update --redeploy --upgrade-database/,
  )
  assert.equal((await scene.push('bot', files('postgres:15'))).State, 'complete')
  await scene.push('bot', files('postgres:17'))
  assert.equal((await stack.findContainer('db')).container, container)
  await scene.run('essaim stack update --redeploy --upgrade-database bot; essaim stack update --disconnect bot')
  assert.equal(await stack.check(), '17')
})

scenario("after docker's client has set a new major version, a rollback returns without a pause", async () => {
  await using stack = await start('plain')
  const { container } = await stack.findContainer('db')
  await stack.deploy('docker', { image: 'postgres:17' })
  await taskSays(scene.host, 'plain_db', /^PostgreSQL 17 cannot open/)
  await scene.run('essaim stack rollback plain 1')
  assert.match(await scene.run('docker service ls --filter name=plain_db'), /postgres:15/)
  assert.equal((await stack.findContainer('db')).container, container)
})

scenario('a failed image rolls back if it has left the files unchanged, and stays otherwise', async () => {
  await using stack = await start('broken', { pgdata: DATA })
  const output = await stack.fail({ image: 'postgres:17', labels: ['essaim.database.upgrades-itself=true'] })
  assert.match(output, /database files are incompatible/)
  assert.doesNotMatch(output, /stays on/)
  assert.equal(await stack.check(), '15')
  const command = ['sh', '-c', 'gosu postgres postgres --single shop </dev/null; exit 1']
  assert.match(await stack.fail({ image: 'postgres:15.99', command }), /the database broken_db stays on postgres:15.99/)
})

scenario('a database keeps its image if its restore point fails after the old server has stopped', async () => {
  await using stack = await start('held', { pgdata: DATA })
  // The old server now needs its whole grace period to stop.
  const pid = await stack.database.query("select pid from pg_stat_activity where backend_type = 'checkpointer'")
  await scene.host.docker('exec', (await stack.findContainer('db')).container, 'sh', '-c', `kill -STOP ${pid}`)
  const failing = stack.fail({ image: 'postgres:17', labels: ['essaim.database.upgrades-itself=true'] })
  await eventually('the new image', () => scene.run('docker service ls --filter name=held_db | grep postgres:17'))
  const points = join(scene.host.dataRoot, 'volumes/@points')
  for (const name of readdirSync(points)) rmSync(join(points, name, '_data'), { recursive: true })
  const output = await failing
  assert.match(output, /held_data did not get its restore point/)
  assert.doesNotMatch(output, /stays on|incompatible/)
  assert.equal(await stack.check(), '15')
})
