/** A commit destroys data, the cluster is lost, and docs/guides/recovery.md restores it to the time before. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { failure, inTask, RECOVERY_PAGE, shell } from '../kit/backup-cluster.ts'
import { eventually, type TestHost } from '../kit/cluster.ts'
import { GitScene } from '../kit/git.ts'
import { CREATE_TABLES, DROP_EMAIL, queryShop, shopFiles } from '../kit/migrating-shop.ts'

const SECOND = { code: 'two', sql: 'alter table customers add column if not exists age int default 36' }

let scene: GitScene
let fresh: TestHost
let backupReport: string
let restoreReport: string

const readCustomers = (): Promise<string> => queryShop(fresh, 'select * from customers')
const hasTicked = async (): Promise<boolean> => (await fresh.docker('ps', '--all')).includes('tick.')

before(async () => {
  scene = await GitScene.start('e2rgit', ['m1'], { workers: ['new'] })
  const { host: m1, users, cluster } = scene
  const target = join(users.directory, 'target')
  fresh = cluster.host('new')
  await fresh.docker('swarm', 'leave')
  await loadImages([m1], 'postgres')
  scene.commit(
    'shop',
    shopFiles({ code: 'one', sql: CREATE_TABLES, script: `ln -sf "$(printf 'caf\\351')" /uploads/menu` }),
  )
  await scene.run(`essaim stack deploy ${scene.flags('shop')} --git-admin shop`)
  users.write('key', /ESSAIM-1\S+/.exec(await shell(m1, `essaim backup enable --to ${target}`))![0])
  backupReport = await shell(m1, 'essaim backup now')

  // The state gets newer than the database's backup.
  assert.equal((await scene.push('shop', shopFiles(SECOND))).State, 'complete')
  await shell(
    m1,
    `docker service create --detach --name tick --mode replicated-job --label 'essaim.schedule=@every 30s' --entrypoint true base:1`,
  )
  await shell(m1, 'essaim backup now shop_uploads')
  const time = new Date().toISOString()
  assert.equal((await scene.push('shop', shopFiles({ code: 'three', sql: DROP_EMAIL }))).State, 'complete')
  await m1.host.kill()

  scene.host = fresh
  const from = `--from ${target} --key-file ${users.directory}/key --advertise-addr ${fresh.address}`
  restoreReport = await shell(fresh, `essaim backup restore --cluster ${from} --at ${time}`)
})
after(() => scene[Symbol.asyncDispose]())

test('a backup warns of a link that it cannot save', () => {
  assert.match(backupReport, /shop_uploads.*the target of the link \/menu is not UTF-8/)
})

test('data that is older than the code offers its release, whose image comes from the backup', async () => {
  assert.match(
    restoreReport,
    /shop_db is older than the migration shop_migrate of release 2.*"essaim stack rollback shop 1"/,
  )
  assert.equal(await readCustomers(), 'Ada|ada@example.org')
  assert.doesNotMatch(await shell(fresh, 'essaim stack history shop'), /cannot return/)
  await shell(fresh, 'essaim stack rollback shop 1')
  await eventually('the old code', async () => (await inTask(fresh, 'shop_web', 'cat /code')) === 'one')
})

test('git and schedules wait until they are resumed', async () => {
  assert.match(restoreReport, /essaim backup resume/)
  assert.match(await shell(fresh, 'essaim status || true'), /essaim backup resume/)
  assert.match(await failure(fresh, 'essaim stack update --redeploy shop'), /essaim backup resume/)
  assert.equal(await readCustomers(), 'Ada|ada@example.org')
  assert.equal(await hasTicked(), false)

  const fix = scene.commit('shop', shopFiles({ ...SECOND, code: 'four' }))
  await shell(fresh, ...RECOVERY_PAGE.get('Resume git, image updates and schedules')!)
  await scene.until('shop', 'main', ({ Commit, State }) => Commit === fix && State === 'complete')
  assert.equal(await readCustomers(), 'Ada|ada@example.org|36')
  await eventually('the scheduled job', hasTicked)
})

test('a migration that has lost its power is named, and its data can roll back', async () => {
  scene.commit('shop', shopFiles({ code: 'five', sql: DROP_EMAIL, script: 'sleep 1000' }))
  await scene.callWebhook('shop')
  await eventually('the migration', async () => (await readCustomers()) === 'Ada|36', 120_000)
  const id = await fresh.docker('ps', '--quiet', '--no-trunc', '--filter', 'name=shop_migrate')
  await eventually('its start to be stored', async () =>
    /Running \w+/.test(await fresh.docker('service', 'ps', '--format', '{{.CurrentState}}', 'shop_migrate')),
  )
  // The record of a task's container is not synced, so a power cut can take it.
  await fresh.host.run([
    'sh',
    '-c',
    `rm -r ${await fresh.docker('info', '--format', '{{.DockerRootDir}}')}/containers/${id}*`,
  ])
  await fresh.host.kill()
  await scene.cluster.startAgain(fresh)

  const { Release } = await scene.until('shop', 'main', ({ State }) => State === 'failed')
  const history = await shell(fresh, `essaim stack history shop ${Release!}`)
  assert.match(history, /lost power[^]*shop_migrate may have written[^]*rollback --data/)
  await shell(fresh, 'essaim stack rollback --data shop')
  assert.equal(await readCustomers(), 'Ada|ada@example.org|36')
})
