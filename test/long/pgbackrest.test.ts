/** Runs the commands of docs/guides/pgbackrest.md. The S3 server is SeaweedFS: see backup-s3.test.ts. */
// Needs: weed
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { withConsent } from '../kit/consent.ts'
import { commandsOf } from '../kit/page.ts'
import { Shell } from '../kit/shell.ts'

const GUIDE = join(ROOT, 'docs/guides/pgbackrest.md')
const TIMEOUT_MS = 240_000
const skip = spawnSync('weed', ['version']).error !== undefined && 'SeaweedFS is not there'
const page = (heading: string, from = 0): string => commandsOf(GUIDE).get(heading)!.slice(from).join('\n')

/** Serves the guide's bucket on the host, and writes the guide's `repository.conf` for it. */
async function serveBucket({ host, address }: TestHost, sh: Shell): Promise<void> {
  const credentials = [{ accessKey: 'ACCESS-KEY', secretKey: 'SECRET-KEY' }]
  sh.write('s3.json', JSON.stringify({ identities: [{ name: 'shop', credentials, actions: ['Admin'] }] }))
  await sh.run('mkdir s3; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=s3 -keyout s3.key -out s3.crt')
  const files = { dir: 's3', 's3.config': 's3.json', 's3.key.file': 's3.key', 's3.cert.file': 's3.crt' }
  const flags = Object.entries(files).map(([flag, file]) => `-${flag}=${sh.directory}/${file}`)
  host.spawn(['weed', 'server', `-ip=${address}`, '-master.volumeSizeLimitMB=64', '-s3', ...flags], {
    logFile: join(sh.directory, 's3.log'),
  })
  const signed = ['--aws-sigv4', 'aws:amz:eu-west-3:s3', '--user', 'ACCESS-KEY:SECRET-KEY']
  const create = ['curl', '-fksSX', 'PUT', ...signed, `https://${address}:8333/shop-backups`]
  await eventually('the bucket', () => host.run(create).then(() => true))
  const [, settings = ''] = /```ini\n([^]*?)```/.exec(readFileSync(GUIDE, 'utf8')) ?? []
  const own = ['repo1-storage-port=8333', 'repo1-storage-verify-tls=n', 'repo1-s3-uri-style=path']
  sh.write('repository.conf', settings.replace(/s3\.\S+amazonaws\.com/, address) + own.join('\n'))
}

test('the pgBackRest example restores earlier and later times, and the latest data', { skip }, async () => {
  await using cluster = await TestCluster.start({ name: 'pgback', hosts: ['m1'] })
  const m1 = cluster.host('m1')
  using sh = new Shell(m1)
  await Promise.all([cluster.formSwarm(['m1']), loadImages([m1], 'postgres-tools'), serveBucket(m1, sh)])
  const example = readFileSync(join(ROOT, 'deploy/examples/pgbackrest.yaml'), 'utf8')
  const query = (sql: string): Promise<string> => sh.run(`essaim exec pg_db psql -qAtc "${sql}"`)
  const orders = `select string_agg(n::text, ' ' order by n) from orders where not pg_is_in_recovery()`
  const restore = async (time: string, volume: string, expected: string): Promise<void> => {
    sh.write('pgbackrest.yaml', example.replace(`RESTORE_TO: ''`, `RESTORE_TO: ${time}`).replace('pg-data-1', volume))
    await sh.run(withConsent(page('Restore to a minute')))
    await eventually('the new task', () => m1.docker('ps', '-qf', `volume=${volume}`).then(Boolean), TIMEOUT_MS)
    assert.equal(await eventually('the restore', async () => (await query(orders)) || false, TIMEOUT_MS), expected)
  }
  sh.write('pgbackrest.yaml', example)
  // The bucket is on a node, whose ports are closed to a contained stack.
  await sh.run('essaim stack grant pg --reach node-ports')
  // The image stands in for the guide's build.
  await sh.run(page('Deploy it', 1))
  await eventually('the database', () => query('create table orders (n int)').then(() => true), TIMEOUT_MS)
  await sh.run(page('Make the first backup'))
  await eventually('the backup', async () => (await sh.run(page('Check it', 1))).includes('full backup'), TIMEOUT_MS)
  const times: string[] = []
  for (const n of [1, 2, 3]) {
    // pgBackRest knows the end of a backup in whole seconds.
    await query(`insert into orders select ${n} from pg_sleep(1)`)
    times.push(await query('select now()'))
  }
  await sh.run(page('Check it'))
  await restore('latest', 'pg-data-2', '1 2 3')
  await restore(`'${times[0]!}'`, 'pg-data-3', '1')
  await sh.run(page('Check it'))
  await restore(`'${times[1]!}'\n      PGBACKREST_TARGET_TIMELINE: current`, 'pg-data-4', '1 2')
  await query('insert into orders values (4)')
  await m1.docker('service', 'update', '--force', 'pg_db')
  assert.equal(await query(orders), '1 2 4', 'a restart does not restore again')
})
