/** WordPress and MariaDB without a named volume, deployed with the previous build. Their data must survive. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { backupsOf, shell } from '../kit/backup-cluster.ts'
import { eventually, PRODUCT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { Shell } from '../kit/shell.ts'
import { essaim, runningTask, volumesNamed } from '../kit/volumes.ts'

const COMPOSE = `
services:
  db:
    image: mariadb:10.11
    environment: { MARIADB_ROOT_PASSWORD: root, MARIADB_DATABASE: wordpress, MARIADB_USER: wordpress, MARIADB_PASSWORD: secret }
    healthcheck: { test: [CMD, healthcheck.sh, --connect, --innodb_initialized], interval: 1s, start_period: 5m }
    deploy: { update_config: { monitor: 1ms } }
  wordpress:
    image: wordpress:\${VERSION:-6}
    environment: { WORDPRESS_DB_HOST: db, WORDPRESS_DB_USER: wordpress, WORDPRESS_DB_PASSWORD: secret }
    ports: ['\${PORT:-8080}:80']
    deploy: { update_config: { monitor: 1ms } }`
const VOLUMES = ['blog_db.var-lib-mysql.1', 'blog_wordpress.var-www-html.1']
const SERVICES = ['blog_db', 'blog_wordpress']
const SQL = 'mariadb -uwordpress -psecret wordpress --skip-column-names -e'

let cluster: TestCluster
let m1: TestHost
let sh: Shell

before(async () => {
  cluster = await TestCluster.start({ name: 'lslot', hosts: ['m1', 'w1'], product: buildPrevious() })
  m1 = cluster.host('m1')
  sh = new Shell(m1)
  await Promise.all([cluster.formSwarm(['m1']), loadImages([m1], 'mariadb', 'wordpress')])
  sh.write('compose.yaml', COMPOSE)
  await sh.run(`${buildPrevious()}/bin/essaim stack deploy blog`)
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

async function write(text: string): Promise<void> {
  await run('blog_wordpress', `echo ${text} >/var/www/html/upload.txt`)
  await run('blog_db', `${SQL} "create or replace table note as select '${text}' as text"`)
}

async function assertData(text: string, stack = 'blog', port = 8080): Promise<void> {
  const upload = await eventually('the site', () => cluster.curl(`http://${m1.address}:${port}/upload.txt`, '--fail'))
  assert.deepEqual([upload, await run(`${stack}_db`, `${SQL} "select text from note"`)], [text, text])
}

const listTasks = () => Promise.all(SERVICES.map((service) => runningTask(cluster, m1, service)))

/** Runs the action, and waits until both services have other tasks. */
async function replacingAll(action: () => Promise<unknown>): Promise<void> {
  const old = await listTasks()
  await action()
  await eventually('new tasks', async () => (await listTasks()).every(({ id }, at) => id !== old[at]?.id), 180_000)
}

test('the upgrade adopts the volumes, and restarts nothing', async () => {
  await write('before')
  const ids = (await listTasks()).map(({ id }) => id)
  // The manager comes first, so that the adoption has to wait for the worker.
  for (const host of cluster.hosts) {
    await host.killDaemon('SIGTERM')
    host.product = PRODUCT
    await host.startDaemon()
  }
  for (const name of VOLUMES)
    await eventually(`the size of ${name}`, async () => ((await volumesNamed(m1, name))[0]?.Size ?? 0) > 0, 120_000)
  assert.deepEqual(
    (await listTasks()).map(({ id }) => id),
    ids,
  )
  await assertData('before')
  await sh.run('essaim stack diff --exit-code blog')
})

test('a rollback with data to the release of the previous build restores the adopted volumes', async () => {
  await m1.docker('commit', '--change', 'ENV NEW=1', await m1.docker('create', 'wordpress:6'), 'wordpress:7')
  // A busy machine would otherwise skip the restore points after 5 s.
  sh.write('compose.yaml', COMPOSE.replaceAll('deploy: {', 'deploy: { labels: [essaim.restore-points=required],'))
  await sh.run('VERSION=7 essaim stack deploy blog')
  await assertData('before')
  await write('after')
  await sh.run('essaim stack rollback --data blog')
  await assertData('before')
})

test('the data survives the loss of its containers and a drain', async () => {
  await write('crash')
  await replacingAll(async () => {
    for (const { host, container } of await listTasks()) await host.docker('rm', '--force', container)
  })
  await assertData('crash')
  for (const { name } of cluster.hosts) {
    await m1.docker('node', 'update', '--availability', 'drain', name)
    await eventually('the move', async () => (await listTasks()).every(({ host }) => host.name !== name), 180_000)
    await m1.docker('node', 'update', '--availability', 'active', name)
  }
  await assertData('crash')
})

test('the volumes are backed up and restored', async () => {
  await write('saved')
  await shell(m1, `essaim backup enable --to ${join(sh.directory, 'backups')} --schedule @yearly`)
  for (const name of VOLUMES) await backupsOf(m1, name)
  // The first backup also stores the images, which can take longer than `shell` waits.
  await essaim(m1, 'backup', 'now', ...VOLUMES)
  await write('mistake')
  await replacingAll(() => shell(m1, ...VOLUMES.map((name) => `essaim backup restore ${name}`)))
  await assertData('saved')
})

test('another stack gets copies of them', async () => {
  await write('copied')
  await sh.run('PORT=8081 essaim stack deploy --data-from blog staging')
  await assertData('copied', 'staging', 8081)
})
