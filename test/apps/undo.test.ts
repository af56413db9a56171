/** Real applications, whose files have no setting for Essaim, undo a migration in their entrypoint and a DELETE. */
// Runs alone: a release waits only a few seconds for a restore point.
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { inTask } from '../kit/backup-cluster.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'
import { loadImages } from './images.ts'

type Files = Readonly<Record<string, string>>

interface Application {
  readonly stack: string
  readonly volume: string
  readonly files: Files
  /** Runs before the first deployment, and generates the rest of the project. */
  readonly generate: string
  readonly badRelease: Files
  /** Creates the data. The home page then contains `text`. */
  fill(cluster: TestCluster): Promise<unknown>
  readonly port: number
  readonly text: string
  deleteRows(cluster: TestCluster): Promise<unknown>
}

const browse = (cluster: TestCluster, port: number, path: string, ...options: readonly string[]): Promise<string> =>
  cluster.curl(`http://${cluster.host('m1').address}:${port}/${path}`, '--fail', '--max-time', '60', ...options)

const toMigration = (name: string, code: string): string =>
  `class ${name} < ActiveRecord::Migration[6.1]; def change = ${code}; end`

const RAILS: Application = {
  stack: 'shop',
  volume: 'shop_storage',
  files: {
    'compose.yaml': `services:
  web: { build: ., ports: ['3000:3000'], volumes: ['storage:/rails/storage'] }
volumes: { storage: }`,
    Dockerfile: `FROM rails:6
WORKDIR /rails
ENV RAILS_ENV=production
COPY . .
ENTRYPOINT ["sh", "-ec", "bin/rails db:prepare; exec bin/rails server"]`,
    'config/database.yml': 'production: { adapter: sqlite3, database: storage/production.sqlite3 }',
    'config/routes.rb': `Rails.application.routes.draw do
  root to: proc { [200, {}, ["#{Order.count} orders"]] }
  get 'fill', to: proc { Order.insert_all((1..504).map { |id| { id:, note: 'x' * 4000 } }); [200, {}, ['ok']] }
  get 'clear', to: proc { Order.delete_all; [200, {}, ['ok']] }
end`,
    'app/models/order.rb': 'class Order < ApplicationRecord; end',
    'db/migrate/1_orders.rb': toMigration('Orders', 'create_table(:orders) { |table| table.text :note }'),
  },
  generate: 'essaim run --rm rails:6 tar -c -C /usr/src/shop . | tar -x --skip-old-files',
  badRelease: { 'db/migrate/2_cleanup.rb': toMigration('Cleanup', 'execute("DELETE FROM orders WHERE id <= 150")') },
  fill: (cluster) => browse(cluster, 3000, 'fill'),
  port: 3000,
  text: '504 orders',
  deleteRows: (cluster) => browse(cluster, 3000, 'clear'),
}

const DELETE_POSTS = "mariadb --host=db --user=wp --password=secret wordpress --execute='DELETE FROM wp_posts'"
const SITE = 'weblog_title=Blog&user_name=me&admin_password=pw&admin_password2=pw&pw_weak=1&admin_email=me@example.com'

const WORDPRESS: Application = {
  stack: 'blog',
  volume: 'blog_db',
  files: {
    'compose.yaml': `services:
  db:
    image: mariadb:10.11
    environment: { MARIADB_ROOT_PASSWORD: root, MARIADB_DATABASE: wordpress, MARIADB_USER: wp, MARIADB_PASSWORD: secret }
    volumes: ['db:/var/lib/mysql']
  web:
    build: .
    environment: { WORDPRESS_DB_HOST: db, WORDPRESS_DB_USER: wp, WORDPRESS_DB_PASSWORD: secret }
    ports: ['8080:80']
    volumes: ['site:/var/www/html']
volumes: { db: , site: }`,
    Dockerfile: 'FROM wordpress:6',
  },
  generate: '',
  badRelease: {
    // The image has no PHP for the command line, so the entrypoint installs a plugin that migrates.
    Dockerfile: `FROM wordpress:6
COPY migrate.php /
ENTRYPOINT ["sh", "-ec", "install -D -t wp-content/mu-plugins /migrate.php; exec apache2-foreground"]`,
    'migrate.php': '<?php $wpdb->query("DELETE FROM wp_posts");',
  },
  fill: (cluster) => browse(cluster, 8080, 'wp-admin/install.php?step=2', '--data', SITE),
  port: 8080,
  text: 'Hello world!',
  deleteRows: (cluster) => inTask(cluster.host('m1'), 'blog_db', `${DELETE_POSTS}; echo done`),
}

/** A pause that was too long doubles the wait. */
const POINT_TIMEOUT_MS = 20 * 60_000

async function deployApplication(cluster: TestCluster, users: TestUsers, application: Application) {
  const { stack, port, text } = application
  const run = (script: string): Promise<string> => users.run('local', `exec 2>&1; cd ${stack}\n${script}`)
  const hasData = async () => (await eventually('the page', () => browse(cluster, port, ''), 120_000)).includes(text)
  const deploy = (files: Files, generate = ''): Promise<string> => {
    for (const [file, content] of Object.entries(files)) {
      mkdirSync(dirname(join(users.directory, stack, file)), { recursive: true })
      users.write(`${stack}/${file}`, content)
    }
    return run(`${generate}\nessaim stack deploy ${stack}`)
  }
  await deploy(application.files, application.generate)
  await eventually('the data', () => application.fill(cluster), 120_000)
  assert.ok(await hasData())
  return { ...application, cluster, run, hasData, deploy }
}

type Deployed = Awaited<ReturnType<typeof deployApplication>>

async function undoMigration({ stack, badRelease, run, hasData, deploy }: Deployed): Promise<void> {
  // A release waits only 5 s for a copy, and the first one of an empty MariaDB takes about as long. So the volumes need
  // an earlier point, which they would get by themselves after five minutes.
  await run(`essaim volume point create --stack ${stack}`)
  assert.doesNotMatch(await deploy(badRelease), /no restore point/)
  assert.equal(await hasData(), false)
  await run(`essaim stack rollback --data ${stack}`)
  assert.ok(await hasData())
}

async function undoDelete(application: Deployed): Promise<void> {
  const { volume, run, hasData } = application
  const hasPoint = async (): Promise<boolean> => {
    await delay(5_000)
    const listed = await run(`essaim volume ls --filter name=${volume}`)
    assert.match(listed, /\d+ (s|min) +everything/)
    return true
  }
  await eventually('a periodic point', hasPoint, POINT_TIMEOUT_MS)
  // The point may be new, and `--at 1s` only finds an older one.
  await delay(2_000)
  await application.deleteRows(application.cluster)
  assert.equal(await hasData(), false)
  await run(`essaim volume restore --at 1s ${volume}`)
  assert.ok(await hasData())
}

for (const [mistake, undo] of Object.entries({
  'a migration in their entrypoint': undoMigration,
  'a DELETE': undoDelete,
}))
  test(`Rails with SQLite and WordPress with MariaDB undo ${mistake}`, async () => {
    await using cluster = await TestCluster.start({ name: 'aundo', hosts: ['m1'] })
    using users = new TestUsers(cluster, cluster.host('m1'))
    users.timeoutMs = 600_000
    await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'rails', 'wordpress', 'mariadb')])
    await Promise.all([RAILS, WORDPRESS].map(async (each) => undo(await deployApplication(cluster, users, each))))
  })
