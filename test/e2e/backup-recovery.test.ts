/** Destroys a cluster that runs WordPress, and restores it as docs/guides/recovery.md says. */
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, before, test } from 'node:test'
import { createRecoveryKey } from '../../src/data/backup/keys.ts'
import { systemRandom } from '../../src/shared/base/ids.ts'
import { loadImages } from '../apps/images.ts'
import { backupsOf, failure, inTask, RECOVERY_PAGE, shell } from '../kit/backup-cluster.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'

const STACK = `
services:
  db:
    image: mariadb:10.11
    environment: { MARIADB_ROOT_PASSWORD_FILE: /run/secrets/password, MARIADB_DATABASE: wordpress }
    secrets: [password]
    volumes: [db:/var/lib/mysql]
    deploy: { placement: { constraints: [node.labels.disk==ssd] } }
  web:
    image: wordpress:6
    environment: { WORDPRESS_DB_HOST: db, WORDPRESS_DB_USER: root, WORDPRESS_DB_PASSWORD_FILE: /run/secrets/password }
    secrets: [password]
    volumes: [site:/var/www/html]
    ports: ['8080:80']
    deploy: { placement: { constraints: [node.role==manager] } }
volumes: { db: {}, site: {} }
secrets: { password: { external: true } }
`
const PUBLISH = `<?php require '/var/www/html/wp-load.php';
$file = wp_upload_bits('menu.txt', null, 'soup of the day');
wp_insert_post(['post_title' => 'Our menu', 'post_content' => $file['url'], 'post_status' => 'publish']);
echo $file['url'];`
const SITE = 'shop.example.org'

const directory = mkdtempSync(join(tmpdir(), 'recovery-'))
const target = join(directory, 'target')
let cluster: TestCluster
let upload: string
let rootCertificate: string

const get = (host: TestHost, path: string, ...options: readonly string[]): Promise<string> =>
  eventually(`the site to serve ${path}`, () =>
    cluster.curl(
      `http://${host.address}:8080${path}`,
      '--fail',
      '--max-time',
      '60',
      '--header',
      `Host: ${SITE}`,
      ...options,
    ),
  )
const atTarget = (): Promise<string> =>
  shell(cluster.hosts[0]!, `find ${target} -printf '%p %s %T@\\n' | sort | sha256sum`)
const restoreCommand = (host: TestHost): string =>
  `cd ${directory}; ${RECOVERY_PAGE.get('Restore a cluster from its backups')![0]!.replace('TARGET', target).replace('ADDRESS', host.address)}`

async function runShop(m1: TestHost): Promise<void> {
  await cluster.formSwarm(['m1'])
  await loadImages([m1], 'mariadb', 'wordpress')
  writeFileSync(join(directory, 'stack.yml'), STACK)
  await shell(
    m1,
    'printf sesame | docker secret create password -',
    // A restore skips an unused volume, so the lost node keeps its only copy.
    'docker service create --quiet --name once --mode replicated-job --constraint node.hostname==m1 --mount src=unused,dst=/d --entrypoint touch wordpress:6 /d/file',
    'docker service rm once',
    'docker node update --label-add disk=ssd w1',
    `docker stack deploy --detach -c ${directory}/stack.yml shop`,
  )
  const form =
    'weblog_title=Bistro&user_name=chef&admin_password=sesame&admin_password2=sesame&admin_email=chef@example.org'
  await get(m1, '/wp-admin/install.php?step=2', '--data', form)
  await inTask(m1, 'shop_web', `echo ${Buffer.from(PUBLISH).toString('base64')} | base64 -d > publish.php`)
  upload = new URL(await get(m1, '/publish.php')).pathname
  rootCertificate = await m1.docker('swarm', 'ca')
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2brec', prefix: '198.18.172', hosts: ['m1', 'w1'] })
  const m1 = cluster.host('m1')
  await runShop(m1)
  await Promise.all([backupsOf(m1, 'shop_db'), backupsOf(m1, 'shop_site')])
  writeFileSync(
    join(directory, 'recovery-key'),
    /ESSAIM-1\S+/.exec(await shell(m1, `essaim backup enable --to ${target}`))![0],
  )
  await shell(m1, 'essaim backup now')
  await cluster[Symbol.asyncDispose]()
  cluster = await TestCluster.start({ name: 'e2brec', prefix: '198.18.173', hosts: ['new1', 'new2'] })
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(directory, { recursive: true, force: true })
})

test('another cluster neither opens nor takes over the target of a lost cluster', async () => {
  const host = cluster.host('new2')
  writeFileSync(join(directory, 'other-key'), createRecoveryKey(systemRandom))
  assert.match(
    await failure(host, restoreCommand(host).replace('recovery-key', 'other-key')),
    /this recovery key does not open/,
  )
  await host.docker('swarm', 'init', '--advertise-addr', host.address)
  assert.match(await failure(host, `essaim backup enable --to ${target}`), /has the backups of another cluster/)
  assert.match(await failure(host, restoreCommand(host)), /this node is part of a cluster/)
  await host.docker('swarm', 'leave', '--force')
})

test('WordPress returns on fresh hosts with its posts and uploads, and the target stays untouched', async () => {
  const new1 = cluster.host('new1')
  const new2 = cluster.host('new2')
  const before = await atTarget()
  const report = await shell(new1, `${restoreCommand(new1)} || echo status $?`)
  for (const line of [
    /Restored image wordpress:6/,
    /Restored volume shop_db on new1/,
    /no node meets the constraints node.labels.disk==ssd of service shop_db/,
    /status 1[^]*these do not run again: shop_db \(/,
  ])
    assert.match(report, line)
  assert.equal(await new1.docker('swarm', 'ca'), rootCertificate)
  await cluster.join(new2, new1, await new1.docker('swarm', 'join-token', '--quiet', 'worker'))
  await eventually('the new node to be labelled', () =>
    new1.docker('node', 'update', '--label-add', 'disk=ssd', 'new2'),
  )
  assert.equal(await get(new2, upload), 'soup of the day')
  assert.match(await get(new2, '/?feed=rss2', '--location'), /<title>Bistro<[^]*Our menu/)
  assert.match(await failure(new1, 'essaim backup now'), /--take-over/)
  assert.match(await failure(new1, 'essaim backup enable'), /--take-over/)
  await eventually('the warning', async () =>
    (await shell(new1, 'docker info')).includes('This cluster was restored and makes no backups'),
  )
  assert.equal(await atTarget(), before)
})

test('a restored cluster that has taken over continues the backups, and can drop the old nodes', async () => {
  const new1 = cluster.host('new1')
  const lock = join(target, (await backupsOf(new1, 'shop_db')).Repository, 'locks', 'a'.repeat(64))
  mkdirSync(dirname(lock), { recursive: true })
  writeFileSync(lock, 'left by the lost server')
  assert.doesNotMatch(await shell(new1, RECOVERY_PAGE.get('Let the restored cluster make backups')![0]!), /ESSAIM-1/)
  assert.ok(!existsSync(lock))
  await shell(new1, 'essaim backup now shop_db')
  const status = await shell(new1, 'essaim status || true')
  const removals = status.replaceAll(/\s+/g, ' ').match(/essaim node rm [^"]+/g) ?? []
  assert.match(await failure(new1, 'essaim node rm m1'), /only copy of these volumes: unused/)
  assert.match(status.replaceAll(/\s+/g, ' '), /no backup and no other copy.*: unused/)
  assert.equal(removals.length, 2, status)
  await shell(new1, ...removals)
  const { Node, Backups } = await backupsOf(new1, 'shop_db')
  assert.deepEqual([Node, Backups.length], ['new2', 2])
})
