/** All machines are destroyed two minutes after a release, and docs/guides/recovery.md recovers that release. */
// Needs: restic rclone
import assert from 'node:assert/strict'
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { BackupSubject } from '../../src/shared/api-types/backups.ts'
import { backupsOf, failure, inTask, RECOVERY_PAGE } from '../kit/backup-cluster.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { Shell } from '../kit/shell.ts'

const COMPOSE = `x-app: &app
  build: app
  entrypoint: [sleep, 1d]
  stop_signal: SIGKILL
  healthcheck: { disable: true }
  deploy: { update_config: { monitor: 1ms }, placement: { constraints: [node.hostname!=w1] } }
services:
  web:
    <<: *app
    environment: { GREETING: $GREETING }
    secrets: [key]
    volumes: [uploads:/uploads, ./pages:/pages:ro]
    depends_on: { migrate: { condition: service_completed_successfully } }
  migrate:
    <<: *app
    entrypoint: [sh, -c, 'cat /code > /uploads/schema']
    restart: 'no'
    volumes: [uploads:/uploads]
    deploy: { placement: { constraints: [node.hostname!=w1] } }
  db:
    <<: *app
    volumes: [db:/data]
    deploy: { update_config: { monitor: 1ms }, placement: { constraints: [node.hostname!=m1] } }
volumes: { db: , uploads: }
secrets: { key: { file: key } }
`

/** The operator's computer, which survives. */
const laptop = mkdtempSync(join(tmpdir(), 'lost-cluster-'))
const target = join(laptop, 'target')
let cluster: TestCluster
let enableReport: string
let restoreReport: string
let firstStates: BackupSubject['Backups']
let lastStates: BackupSubject['Backups']
let timeOfFirstRelease: string

async function run(host: TestHost, script: string): Promise<string> {
  using shell = new Shell(host, { timeoutMs: 300_000 })
  return await shell.run(`exec 2>&1; cd ${laptop}; export DOCKER_CONFIG=${laptop}/client\n${script}`)
}

const listKeyFiles = (): readonly string[] => globSync(join(laptop, 'client/essaim-recovery/*'))

function deploy(host: TestHost, version: string): Promise<string> {
  const files = {
    'compose.yaml': COMPOSE,
    'app/Dockerfile': 'FROM base:1\nCOPY code /code\n',
    'app/code': `code-${version}`,
    'pages/index': `page-${version}`,
    key: `key-${version}`,
  }
  for (const [name, text] of Object.entries(files)) {
    const path = join(laptop, 'shop', name)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, text)
  }
  return run(host, `cd shop; essaim stack env set shop GREETING=greeting-${version}; essaim stack deploy shop`)
}

function restore(host: TestHost, flags = ''): Promise<string> {
  const command = RECOVERY_PAGE.get('Restore a cluster from its backups')![0]!
    .replace('TARGET', target)
    .replace('recovery-key', listKeyFiles()[0]!)
    .replace('ADDRESS', host.address)
  return run(host, `${command} ${flags}`)
}

const readWeb = (host: TestHost): Promise<string> =>
  inTask(host, 'shop_web', 'echo $(cat /code) $(cat /pages/index) $(cat /run/secrets/key) $GREETING')

before(async () => {
  cluster = await TestCluster.start({ name: 'e2lost', hosts: ['m1', 'w1'] })
  const m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  await run(m1, 'essaim api enable')
  await deploy(m1, 'one')
  await inTask(cluster.host('w1'), 'shop_db', 'echo rows > /data/table')
  await Promise.all([backupsOf(m1, 'shop_db'), backupsOf(m1, 'shop_uploads')])
  const enable = `essaim backup enable --to ${target} --keep last=1 --schedule @yearly`
  enableReport = await run(m1, `script -qec '${enable}' /dev/null </dev/null`)
  await run(m1, 'essaim backup now; essaim backup restore shop_db')
  firstStates = (await backupsOf(m1, '(cluster)')).Backups
  timeOfFirstRelease = new Date().toISOString()

  await deploy(m1, 'two')
  await run(m1, 'essaim user add alice --role admin; essaim stack env set shop UNRELEASED=yes')
  await delay(120_000)
  lastStates = (await backupsOf(m1, '(cluster)')).Backups
  await Promise.all(cluster.hosts.map(({ host }) => host.kill()))
  await cluster[Symbol.asyncDispose]()

  cluster = await TestCluster.start({ name: 'e2lost', prefix: '198.18.61', hosts: ['new1', 'new2', 'copy'] })
  restoreReport = await restore(cluster.host('new1'))
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(laptop, { recursive: true, force: true })
})

test("a terminal saves the recovery key with the target's address in a private file", () => {
  const [path = '', ...others] = listKeyFiles()
  assert.deepEqual(others, [])
  assert.ok(enableReport.includes(path), enableReport)
  assert.equal(statSync(path).mode & 0o777, 0o600)
  assert.ok(readFileSync(path, 'utf8').includes(target))
})

test('the last release returns with its image, files, secret and variables, and so does a new user', async () => {
  const host = cluster.host('new1')
  assert.equal(await readWeb(host), 'code-two page-two key-two greeting-two')
  assert.match(await run(host, 'essaim stack env ls shop'), /UNRELEASED/)
  assert.match(await run(host, 'essaim user ls'), /alice/)
})

test('the backups for changes have not pushed out the one that belongs to the data', () => {
  assert.ok(lastStates.length > firstStates.length)
  assert.equal(lastStates[0]?.ID, firstStates[0]?.ID)
})

test('the recovery says once that the code is newer than the data', async () => {
  const warnings = restoreReport.match(/shop_uploads is older than the migration .*"essaim stack rollback shop 1"/g)
  assert.equal(warnings?.length, 1, restoreReport)
  assert.equal(await inTask(cluster.host('new1'), 'shop_web', 'cat /uploads/schema'), 'code-one')
})

test('the audit log and the history return', async () => {
  const host = cluster.host('new1')
  assert.match(await run(host, 'essaim audit'), /user create\s+alice/)
  assert.match(await run(host, 'essaim history shop_web'), /was created/)
})

test('status does not advise restoring a volume that has no backup', async () => {
  const status = await eventually('the lost worker', async () => {
    const text = (await run(cluster.host('new1'), 'essaim status || true')).replaceAll(/\s+/g, ' ')
    assert.match(text, /Node w1 is down/)
    return text
  })
  assert.match(status, /no backup and no other copy, so their data is lost with the node: shop_db\.before-restore/)
  assert.doesNotMatch(status, /restore it from a backup/)
})

test('--at returns to the release of that time, but keeps the later audit log', async () => {
  const host = cluster.host('copy')
  assert.doesNotMatch(await restore(host, `--at ${timeOfFirstRelease}`), /is older than the migration/)
  assert.equal(await readWeb(host), 'code-one page-one key-one greeting-one')
  assert.doesNotMatch(await run(host, 'essaim user ls'), /alice/)
  assert.match(await run(host, 'essaim audit'), /user create\s+alice/)
})

test('the recovery ends with the command that spreads the volumes, which --rebalance does not', async () => {
  const new1 = cluster.host('new1')
  const new2 = cluster.host('new2')
  await cluster.join(new2, new1, await new1.docker('swarm', 'join-token', '--quiet', 'worker'))
  await eventually('the new node', async () => /new2\s+Ready/.test(await new1.docker('node', 'ls')))
  const command = restoreReport.split('\n').at(-1)!
  const [, volume] =
    /^ +essaim volume move shop_(db|uploads) NODE {2}# was on (m1|w1)$/.exec(command) ?? assert.fail(restoreReport)
  await run(new1, command.replace('NODE', 'new2'))
  await inTask(new2, volume === 'db' ? 'shop_db' : 'shop_web', 'test -e /data/table || test -e /uploads/schema')
  assert.match(await failure(new1, 'essaim service update --detach --rebalance shop_db'), /moves none of its tasks/)
})
