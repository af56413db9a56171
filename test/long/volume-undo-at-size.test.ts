/**
 * Undoes releases of large data that has no restore point yet, without any setting for that. It needs 25 GB of disk.
 * `SCALE=0.01` runs it with a hundredth of the data.
 */
// Runs alone: a release with new code waits at most four minutes for its restore point.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { inTask } from '../kit/backup-cluster.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { Shell } from '../kit/shell.ts'

const SCALE = Number(process.env['SCALE'] ?? 1)
/** The release damages the first four. */
const DIRECTORIES = Math.max(4, Math.ceil(500 * SCALE))
/** Each row fills a page of 8 KiB. */
const ROWS = Math.ceil(650_000 * SCALE)
const LIMIT = { timeout: 3_600_000 }

async function withShell(name: string, work: (shell: Shell, cluster: TestCluster) => Promise<void>): Promise<void> {
  await using cluster = await TestCluster.start({ name, hosts: ['m1'] })
  const m1 = cluster.host('m1')
  using shell = new Shell(m1, { timeoutMs: LIMIT.timeout })
  await Promise.all([cluster.formSwarm(['m1']), loadImages([m1], 'postgres')])
  await work(shell, cluster)
}

const toGallery = (atStart: string): string => `services:
  web:
    image: postgres:15
    working_dir: /uploads
    entrypoint: [sh, -ec, '${atStart}; touch /tmp/ready; exec sleep infinity']
    stop_signal: SIGKILL
    volumes: [uploads:/uploads]
volumes: { uploads: }
`

test(`a rollback with data undoes what new code has done to ${DIRECTORIES * 1_000} files`, LIMIT, (context) =>
  withShell('undofiles', async (shell, cluster) => {
    const deploy = async (atStart: string): Promise<string> => {
      shell.write('compose.yaml', toGallery(atStart))
      const output = await shell.run('essaim stack deploy shop 2>&1')
      await inTask(cluster.host('m1'), 'shop_web', 'ls /tmp/ready')
      return output
    }
    const run = (script: string): Promise<string> => shell.run(`essaim exec shop_web.1 sh -ec '${script}'`)
    // The archive has the name, content, owner, mode and time of each file.
    const digest = (): Promise<string> => run('tar --sort=name --create * | md5sum')

    await deploy('true')
    await run(`for n in $(seq ${DIRECTORIES}); do mkdir $n; seq $n $((n + 999)) | split --lines=1 -a 3 - $n/; done`)
    assert.equal(await run('find . -type f | wc -l'), String(DIRECTORIES * 1_000))
    const before = await digest()

    const output = await deploy('rm -rf 1; echo broken >2/aaa; chmod 0 3/aaa; touch 4/new')
    context.diagnostic(output)
    assert.doesNotMatch(output, /no restore point/)
    assert.equal(await run('cat 2/aaa'), 'broken')
    await shell.run('essaim stack rollback --data shop')
    assert.equal(await digest(), before)
  }),
)

/** Each transaction moves money between two random rows, and records that. So all balances add up to 0. */
const TRANSFER = `do $$ declare payer int := 1 + random() * ${ROWS - 1}; payee int := 1 + random() * ${ROWS - 1}; begin
  update accounts set balance = balance - 1 where id = payer;
  update accounts set balance = balance + 1 where id = payee;
  insert into transfers (payer, payee) values (payer, payee);
end $$ \\watch 0.02`
const FILL = `create table accounts (id int primary key, balance int not null, photo text);
alter table accounts alter photo set storage plain;
create table transfers (id serial primary key, payer int, payee int);
insert into accounts select id, 0, repeat(md5(id::text), 220) from generate_series(1, ${ROWS}) id`
const DIGEST = 'select count(*), sum(hashtext(id || photo)::bigint) from accounts'
const COUNT_WRONG_BALANCES = `select count(*) from accounts left join (
  select id, sum(amount) as expected from (select payer, -1 from transfers union all select payee, 1 from transfers)
  as entries (id, amount) group by id) as sums using (id) where balance <> coalesce(expected, 0)`

const toBank = (migration: string): string => `x-app: &app
  image: postgres:15
  environment: { PGHOST: db, PGUSER: postgres, PGPASSWORD: secret }
  stop_signal: SIGKILL
services:
  web:
    <<: *app
    entrypoint: [sh, -c, 'while :; do psql -q -f /transfer.sql >/dev/null; sleep 1; done']
    volumes: ['./transfer.sql:/transfer.sql:ro']
    depends_on: { migrate: { condition: service_completed_successfully } }
  migrate:
    <<: *app
    entrypoint: [psql, -c, '${migration}']
    restart: 'no'
    depends_on: { db: { condition: service_healthy } }
  db:
    image: postgres:15
    environment: { POSTGRES_PASSWORD: secret }
    volumes: [db:/var/lib/postgresql/data]
    healthcheck: { test: pg_isready -h 127.0.0.1, interval: 10s, start_period: 10m, start_interval: 500ms }
volumes: { db: }
`

test(`a rollback with data undoes a migration of a busy PostgreSQL with ${ROWS} pages`, LIMIT, (context) =>
  withShell('undodb', async (shell) => {
    const deploy = (migration: string): Promise<string> => {
      shell.write('compose.yaml', toBank(migration))
      return shell.run('essaim stack deploy shop 2>&1')
    }
    const query = (sql: string): Promise<string> => shell.run(`essaim exec shop_db.1 psql -U postgres -qAtc "${sql}"`)
    const findLastTransfer = (): Promise<number> =>
      eventually('a transfer', async () => Number(await query('select max(id) from transfers')) || undefined)

    shell.write('transfer.sql', TRANSFER)
    await deploy('select 1')
    await query(FILL)
    assert.ok(Number(await query("select pg_relation_size('accounts')")) > 5e9 * SCALE)
    const before = await query(DIGEST)
    const acknowledged = await findLastTransfer()

    const damage = 'create table last as select max(id) from transfers; truncate accounts, transfers'
    const output = await deploy(damage)
    context.diagnostic(output)
    assert.doesNotMatch(output, /no restore point/)
    assert.equal(await query('select count(*) from accounts'), '0')
    assert.ok(Number(await query('table last')) > acknowledged, 'the application wrote during the release')

    await shell.run('essaim stack rollback --data shop')
    await findLastTransfer()
    assert.equal(await query(DIGEST), before)
    assert.equal(await query(`select count(*) from transfers where id <= ${acknowledged}`), String(acknowledged))
    assert.equal(await query(COUNT_WRONG_BALANCES), '0')
  }),
)
