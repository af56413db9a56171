/** Backs up real databases under write load, and starts a database on each backup. `ROUNDS=20` makes it longer. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { BACKUP_PAGE, backupsOf, failure, shell } from '../kit/backup-cluster.ts'
import { TestCluster, type TestHost } from '../kit/cluster.ts'
import { Database, rowsAfterGaps, type DatabaseEngine } from '../kit/databases.ts'

const ROUNDS = Number(process.env['ROUNDS'] ?? 2)
const ENGINES = (process.env['ENGINES'] ?? 'postgres,mariadb').split(',') as DatabaseEngine[]
/** For example `volume-driver=replicated`. */
const MOUNT = process.env['MOUNT'] ?? 'volume-driver=local'
const target = mkdtempSync(join(tmpdir(), 'backup-databases-'))
let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2bdb', prefix: '198.18.174', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await shell(m1, `essaim backup enable --to ${target} --schedule '@every 24h' --keep last=500`)
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(target, { recursive: true, force: true })
})

const onWorker = ['--constraint', 'node.role==worker']

for (const engine of ENGINES)
  test(`${ROUNDS} backups of ${engine} under write load each restore all earlier rows, without gaps`, async (t) => {
    const database = await Database.create(cluster, m1, { engine, name: engine, mount: MOUNT, flags: onWorker })
    await database.startWriter()
    const { container } = await database.task()
    const rounds = []
    for (let round = 0; round < ROUNDS; round += 1) {
      const earlier = await database.acknowledged()
      await shell(m1, `essaim backup now ${database.volume}`)
      rounds.push({ earlier, time: (await backupsOf(m1, database.volume)).Backups.at(-1)!.Time })
      await database.moreRows()
    }
    assert.equal((await database.task()).container, container)
    await database.stopWriter()
    const all = await database.acknowledged()
    const pauses = all.slice(1).map(({ atMs }, index) => atMs - all[index]!.atMs)
    t.diagnostic(
      `${all.length} rows; longest waits for a row: ${pauses
        .sort((a, b) => b - a)
        .slice(0, 3)
        .join(', ')} ms`,
    )
    for (const { earlier, time } of rounds) {
      await shell(m1, `essaim backup restore --at ${time} ${database.volume}`)
      const stored = await database.stored()
      const keys = new Set(stored.map(({ session, n }) => `${session}/${n}`))
      assert.deepEqual(
        earlier.filter(({ session, n }) => !keys.has(`${session}/${n}`)),
        [],
        time,
      )
      assert.deepEqual(rowsAfterGaps(stored), [], time)
      assert.ok(stored.length < all.length, 'the rows after the backup are gone')
    }
    await m1.docker('service', 'rm', database.name)
  })

test("the guide's dump of PostgreSQL restores the database, and a restore command that fails changes nothing", async () => {
  const database = await Database.create(cluster, m1, { engine: 'postgres', name: 'db', flags: onWorker })
  await database.query('insert into ledger select 1, generate_series(1, 500000) on conflict do nothing')
  const labels = BACKUP_PAGE.get('Back up a dump instead of files')!.join('\n').replace('update', 'update --detach')
  await shell(m1, labels, 'essaim backup now db-data')
  assert.match(await shell(m1, 'essaim backup ls db-data'), /db-data +w1 +dump/)
  await database.query('delete from ledger where n > 7')
  await shell(m1, `docker service update --detach --label-add 'essaim.backup.restore=echo no such role >&2; exit 1' db`)
  assert.match(
    await failure(m1, 'essaim backup restore db-data'),
    /nothing was changed: the restore command ended with code 1: no such role/,
  )
  assert.equal(await database.query('select count(*) from ledger'), '7')
  await shell(m1, labels, 'essaim backup restore db-data')
  assert.equal(await database.query('select count(*) from ledger'), '500000')
  assert.equal(await cluster.host('w1').docker('ps', '--all', '--quiet', '--filter', 'network=none'), '')
})
