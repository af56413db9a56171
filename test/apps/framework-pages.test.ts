/** Follows the guides for Rails and PHP, with their files and their commands. */
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { eventually, ROOT, TestCluster } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { TestUsers } from '../kit/users.ts'
import { loadImages, type AppImage } from './images.ts'

interface Framework {
  readonly images: readonly AppImage[]
  /** Returns the project's files. `block` returns the page's code block in a language. */
  files(block: (language: string) => string): Readonly<Record<string, string>>
  /** Runs after the files are written, and generates the rest of the project. */
  readonly generate: string
  /** A page that needs the application. */
  readonly path: string
  /** Input for the console: the first adds a row, and the second prints `rows=N`. */
  readonly insert: string
  readonly count: string
}

const unpack = (image: string, script: string): string =>
  `essaim run --rm ${image} sh -c '${script}; tar -c .' | tar -x --skip-old-files`

/** Debian's Rails is older than 7.1, so it generates no Dockerfile. */
const RAILS: Framework = {
  images: ['rails'],
  files: () => ({
    Dockerfile:
      'FROM rails:6\nWORKDIR /rails\nENV RAILS_ENV=production\nCOPY . .\nEXPOSE 3000\nCMD ["bin/rails", "server"]',
    '.dockerignore': 'config/master.key',
    'config/database.yml': 'production: { adapter: sqlite3, database: storage/production.sqlite3 }',
    'config/routes.rb': 'Rails.application.routes.draw { root to: proc { [200, {}, [Order.count.to_s]] } }',
    'app/models/order.rb': 'class Order < ApplicationRecord; end',
    'db/migrate/1_orders.rb': 'class Orders < ActiveRecord::Migration[6.1]; def change = create_table(:orders); end',
  }),
  generate: unpack('rails:6', 'cd /usr/src/shop'),
  path: '/',
  insert: 'Order.create!',
  count: 'puts "rows=#{Order.count}"',
}

const toPhp = (code: string): string =>
  `<?php $db = new PDO('mysql:host=db;dbname=shop', 'shop', getenv('DB_PASSWORD')); ${code};`

const PHP: Framework = {
  images: ['nginx', 'php', 'mariadb'],
  files: (block) => ({
    Dockerfile: block('dockerfile'),
    'nginx.conf': block('nginx'),
    'public/index.php': toPhp("echo 'rows=', $db->query('SELECT * FROM orders')->rowCount()"),
    'migrate.php': toPhp("$db->exec('CREATE TABLE IF NOT EXISTS orders (id INT)')"),
    'insert.php': toPhp("$db->exec('INSERT INTO orders VALUES (1)')"),
    'nightly.php': toPhp("echo 'done'"),
  }),
  generate: '',
  path: '/orders',
  insert: 'php insert.php',
  count: 'php public/index.php',
}

for (const [name, framework] of Object.entries({ rails: RAILS, php: PHP }))
  test(`the guide for ${name} leads to a domain, a console, a schedule and an undo`, async () => {
    const page = join(ROOT, `docs/guides/${name}.md`)
    const block = (language: string): string =>
      readFileSync(page, 'utf8').split(`\`\`\`${language}\n`)[1]!.split('```')[0]!
    const commands = (heading: string): string => commandsOf(page).get(heading)!.join('\n')
    await using cluster = await TestCluster.start({ name: 'pages', hosts: ['m1'] })
    using users = new TestUsers(cluster, cluster.host('m1'))
    users.timeoutMs = 600_000
    await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, ...framework.images)])
    const run = (script: string): Promise<string> => users.run('local', `cd shop\n${script}`)
    const type = (line: string): Promise<string> => run(`echo '${line}' | ${commands('Open a console')}`)
    for (const [file, text] of Object.entries({ 'compose.yaml': block('yaml'), ...framework.files(block) })) {
      mkdirSync(dirname(join(users.directory, 'shop', file)), { recursive: true })
      users.write(`shop/${file}`, text)
    }
    await run(framework.generate)

    assert.match(await run(commands('Put it on your domain')), /https:\/\/shop.example.org/)
    const resolve = `--noproxy '*' --resolve shop.example.org:443:${cluster.host('m1').address}`
    await run(`curl --fail --insecure ${resolve} https://shop.example.org${framework.path}`)

    await run(commands('Run the schedule now'))
    await eventually('the job', async () => (await run('essaim service ps shop_nightly')).match(/Complete +Complete/))

    await run('touch change; essaim compose up -d')
    assert.match(await type(`${framework.insert}; ${framework.count}`), /rows=1/)
    await run(commands('Undo a release'))
    assert.match(await type(framework.count), /rows=0/)
  })
