/** PostgreSQL in a contained stack keeps its rows through moves, restores from backups, and a failover. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { BACKUP_PAGE } from '../kit/backup-cluster.ts'
import { TestCluster } from '../kit/cluster.ts'
import { assertContained } from '../kit/contained.ts'
import { PLANNED_CHANGES, runRounds, type RoundScene } from '../kit/database-rounds.ts'
import { Database } from '../kit/databases.ts'
import { cutPower } from '../kit/power-cuts.ts'
import { Shell } from '../kit/shell.ts'
import { runningTask } from '../kit/volumes.ts'
import { loadImages } from './images.ts'

const DRIVERS = ['local', 'replicated'] as const
type Driver = (typeof DRIVERS)[number]

/** It sets `user`, because as root the script of the image would repair wrong owners. */
const COMPOSE = `
x-postgres: &postgres
  image: postgres:15
  user: postgres
  read_only: true
  tmpfs: [/tmp, '/run/postgresql:mode=1777']
  environment: { POSTGRES_PASSWORD: secret, POSTGRES_DB: shop }
  deploy:
    placement: { constraints: [node.role==worker] }
    restart_policy: { delay: 1s }
    update_config: { monitor: 1s }
services:
  local: { <<: *postgres, networks: [local-net], volumes: ['local-data:/var/lib/postgresql/data'] }
  replicated: { <<: *postgres, networks: [replicated-net], volumes: ['replicated-data:/var/lib/postgresql/data'] }
networks:
  local-net: { attachable: true }
  replicated-net: { attachable: true }
volumes:
  local-data: {}
  replicated-data: { driver: replicated, driver_opts: { every: 1s, wait: 12s } }
`
let cluster: TestCluster
let shell: Shell
let databases: Readonly<Record<Driver, Database>>

async function adopt(driver: Driver): Promise<Database> {
  const name = `shop_${driver}`
  const manager = cluster.host('m1')
  return await Database.adopt(cluster, manager, { engine: 'postgres', name }, () => runningTask(cluster, manager, name))
}

const sceneWith = (database: Database): RoundScene => ({ cluster, manager: cluster.host('m1'), databases: [database] })

before(async () => {
  cluster = await TestCluster.start({ name: 'apdata', hosts: ['m1', 'w1', 'w2'] })
  shell = new Shell(cluster.host('m1'))
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'postgres')])
  shell.write('compose.yaml', COMPOSE)
  await shell.run('essaim stack deploy shop')
  databases = { local: await adopt('local'), replicated: await adopt('replicated') }
  await shell.run(`mkdir backups; essaim backup enable --to "$PWD/backups" --schedule '@every 24h'`)
  for (const database of Object.values(databases)) await database.startWriter()
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  shell[Symbol.dispose]()
})

for (const driver of DRIVERS)
  test(`a ${driver} volume of a contained stack moves with every acknowledged row`, async () => {
    await runRounds(sceneWith(databases[driver]), PLANNED_CHANGES.move, 1)
    await assertContained(cluster, databases[driver].name)
  })

test('a replicated volume of a contained stack fails over, and lacks no more than Essaim reported', async () => {
  const [loss] = await cutPower(sceneWith(databases.replicated))
  assert.ok(loss !== undefined && loss.lostMs <= loss.reportedMs, JSON.stringify(loss))
  await assertContained(cluster, databases.replicated.name)
})

async function backUpAndRestore(database: Database): Promise<void> {
  const count = await database.query('select count(*) from ledger')
  assert.ok(Number(count) > 0)
  await shell.run(`essaim backup now ${database.volume}`)
  assert.match(await shell.run(`essaim backup test ${database.volume} 2>&1`), /passed/)
  await database.query('delete from ledger')
  await shell.run(`essaim backup restore ${database.volume}`)
  assert.equal(await database.query('select count(*) from ledger'), count)
  await assertContained(cluster, database.name)
}

for (const driver of DRIVERS)
  test(`the backup of a ${driver} volume of a contained stack passes its test, and restores every row`, async () => {
    await databases[driver].stopWriter()
    await backUpAndRestore(databases[driver])
  })

test("the guide's dump of a contained database passes its test, and restores every row", async () => {
  const { name, volume } = databases.local
  const addLabels = BACKUP_PAGE.get('PostgreSQL')!.join('\n')
  await shell.run(addLabels.replace('update', 'update --detach').replace(/db$/, name))
  await backUpAndRestore(databases.local)
  assert.match(await shell.run(`essaim backup ls ${volume}`), /w\d +dump/)
})
