/** Runs the commands of docs/guides/stop.md on a real PostgreSQL, and restores it while it is stopped. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { backupsOf } from '../kit/backup-cluster.ts'
import { ROOT, TestCluster } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { Shell } from '../kit/shell.ts'
import { loadImages } from './images.ts'

const PAGE = commandsOf(join(ROOT, 'docs/guides/stop.md'))
const COMPOSE = `services:
  web:
    image: shop:1
    depends_on: { db: { condition: service_healthy } }
  db:
    image: postgres:15
    restart: always
    environment: { POSTGRES_PASSWORD: secret }
    volumes: ['data:/var/lib/postgresql/data']
    healthcheck: { test: pg_isready -h 127.0.0.1, interval: 10s, start_period: 2m, start_interval: 1s }
volumes: { data: }`

let cluster: TestCluster
let sh: Shell

const sql = (statement: string): Promise<string> =>
  sh.run(`docker exec shop_db.1 psql -At -U postgres -c '${statement}'`)
const assertAllOrders = async (): Promise<void> => assert.equal(await sql('SELECT count(*) FROM orders'), '1000')
const runSection = (heading: string): Promise<string> => sh.run(PAGE.get(heading)!.join('\n'))

before(async () => {
  cluster = await TestCluster.start({ name: 'apcold', hosts: ['m1'] })
  sh = new Shell(cluster.host('m1'))
  await Promise.all([
    cluster.formSwarm(['m1']),
    cluster.importDemoImage('shop:1'),
    loadImages(cluster.hosts, 'postgres'),
  ])
  sh.write('compose.yaml', COMPOSE)
  await sh.run('essaim stack deploy shop')
  await sql('CREATE TABLE orders AS SELECT generate_series(1, 1000) AS number')
})
after(async () => {
  sh[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test("the guide's commands stop and start the stack, its services and a replica", async () => {
  for (const heading of ['Stop and start', 'Choose services', 'Stop one replica']) await runSection(heading)
  await assertAllOrders()
})

test("the guide's cold restore brings all rows back", async () => {
  const commands = PAGE.get('Restore a database from its files')!
  await sh.run(commands.slice(0, 3).join('\n'))
  await sql('DELETE FROM orders')
  await sh.run(commands.slice(3).join('\n'))
  await assertAllOrders()
})

test("a cold restore with Docker's own commands does not write under a running server", async () => {
  await sql('DELETE FROM orders')
  const container = await sh.run('docker ps --quiet --filter name=shop_db')
  await sh.run(`docker stop ${container}`)
  // Longer than a replacement would take.
  await delay(8_000)
  assert.equal(await sh.run('docker ps --quiet --filter name=shop_db'), '')
  await sh.run(`docker run --rm -i -v shop_data:/data -w /data postgres:15 sh -c 'find . -mindepth 1 -delete && tar -x' <db.tar
    docker start ${container}
    essaim stack start --wait shop`)
  await assertAllOrders()
})

test('a stopped database gets backups, and stays stopped after a restore', async () => {
  await sh.run('essaim stack stop shop; essaim backup enable --to "$PWD/backups" --tests off')
  await backupsOf(cluster.host('m1'), 'shop_data')
  await sh.run('essaim backup now shop_data; essaim stack start --wait shop')
  await sql('DELETE FROM orders')
  await sh.run('essaim stack stop shop; essaim backup restore shop_data')
  await delay(5_000)
  assert.equal(await sh.run('docker ps --quiet'), '')
  await sh.run('essaim stack start --wait shop')
  await assertAllOrders()
})
