/**
 * A month with nginx, php-fpm and MariaDB, under load. The commands have no terminal, so a question would fail them.
 */
import assert from 'node:assert/strict'
import { after, before, test, type TestContext } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { Project } from '../kit/project.ts'
import { TestUsers } from '../kit/users.ts'
import { withVisitors } from '../kit/visitors.ts'
import { loadImages } from './images.ts'

const GOOD_RELEASES = Number(process.env['ESSAIM_TEST_RELEASES'] ?? 5)
const DEPLOY = 'essaim stack deploy guestbook 2>&1'

let cluster: TestCluster
let users: TestUsers
let project: Project
let site: string

const run = (script: string): Promise<string> => project.run('local', script)

before(async () => {
  cluster = await TestCluster.start({ name: 'php', hosts: ['m1', 'w1'] })
  users = new TestUsers(cluster, cluster.host('m1'))
  users.timeoutMs = 600_000
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'nginx', 'php', 'mariadb')])
  const { address } = cluster.host('m1')
  site = `http://${address}`
  project = new Project(users, 'guestbook')
  await run(`essaim http enable; essaim stack env set guestbook DB_PASSWORD=hunter2 DOMAIN=${address}; ${DEPLOY}`)
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

async function countEntries(): Promise<number> {
  const client = 'mariadb -uguestbook -phunter2 guestbook'
  return Number(await run(`essaim exec guestbook_db ${client} -Ne 'SELECT count(*) FROM entries'`))
}

/** Returns the script's output. */
async function runWithoutLoss(t: TestContext, script: string): Promise<string> {
  const entries = await countEntries()
  let output = ''
  const { failures, posts, longestMs } = await withVisitors(cluster, site, async () => (output = await run(script)))
  t.diagnostic(JSON.stringify({ posts, longestMs }))
  if (failures.length > 0) t.diagnostic(await run('essaim stack logs --timestamps guestbook 2>&1 | grep -v " 200"'))
  assert.deepEqual(failures, [], `${output}\n${failures.join('\n')}`)
  assert.equal(await countEntries(), entries + posts)
  return output
}

async function deployBrokenVersion(): Promise<string> {
  using _typo = project.edit('public/index.php', (text) => `${text} }`)
  let output = ''
  await withVisitors(cluster, site, async () => {
    const { status, stdout } = await project.try('local', DEPLOY)
    assert.equal(status, 1, stdout)
    output = stdout
  })
  return output
}

test('good releases of php lose no request, and pause nothing', async (t) => {
  for (let number = 1; number <= GOOD_RELEASES; number += 1) {
    project.edit('public/index.php', (text) => text.replace(/'v\d+'/, `'v${number}'`))
    assert.doesNotMatch(await runWithoutLoss(t, DEPLOY), /paused/)
    assert.equal(await cluster.curl(site), `v${number}`)
  }
})

test('a syntax error behind nginx rolls back', async () => {
  const output = await deployBrokenVersion()
  assert.match(
    output,
    /after the change of guestbook_php, guestbook_nginx responded to \d+ of \d+ requests with a server/,
  )
  assert.doesNotMatch(output, /not recovered/)
  assert.match(await run('essaim http errors guestbook'), / 500 .* POST +http:/)
  assert.match((await cluster.curl(site)) ?? '', /^v\d+$/)
})

test('a restart of each tier loses no request', async (t) => {
  await runWithoutLoss(t, 'for tier in nginx php db; do essaim service update -q --force guestbook_$tier; done')
})

test('with uploads, php stops first, and the release says how to avoid that', async (t) => {
  const slowStart = "command: sh -c 'sleep 2; exec php-fpm'"
  project.edit('compose.yaml', (text) =>
    `${text}  uploads:\n`.replace('  php:\n', `$&    volumes: [uploads:/uploads]\n    ${slowStart}\n`),
  )
  assert.match(await runWithoutLoss(t, DEPLOY), /paused for \d+ s while guestbook_php restarted.*start-first/)
})

test("a drain of the database's node loses no request", async (t) => {
  const node = await run("essaim service ps -f desired-state=running --format '{{.Node}}' guestbook_db")
  await runWithoutLoss(t, `essaim node drain ${node}; essaim node update --availability active ${node}`)
})

test('a restore of the database and a rollback with data lose no request', async () => {
  const { failures } = await withVisitors(cluster, site, () =>
    run(`touch public/new.php; ${DEPLOY}
      essaim stack rollback --data guestbook
      essaim volume restore --at 1s guestbook_db`),
  )
  assert.deepEqual(failures, [])
})

test('a rollback that does not help names the one with data, which does', async () => {
  using _migration = project.edit(
    'public/migrate.php',
    (text) => `${text}$db->exec('ALTER TABLE entries RENAME COLUMN message TO body');`,
  )
  const output = await deployBrokenVersion()
  const [, command] = /has not recovered.*"(essaim stack rollback --data .*)"/.exec(output) ?? assert.fail(output)
  await run(`${command!} --yes`)
  await eventually('the site', async () => /^v\d+$/.test((await cluster.curl(site)) ?? ''))
})

test("a change of the database's driver loses no request", async (t) => {
  await runWithoutLoss(t, 'essaim volume update --driver replicated guestbook_db')
})

test('nginx keeps reaching php with uploads at the address that it has cached, and loses no request', async (t) => {
  // From here on, nginx has the address of the replica instead of the virtual IP.
  await run('essaim service update --force guestbook_nginx')
  await runWithoutLoss(t, `touch public/upload.php; ${DEPLOY}`)
  await runWithoutLoss(t, 'essaim service scale guestbook_php=2; essaim service scale guestbook_php=1')
  const startFirst = 'deploy: { update_config: { order: start-first } }'
  project.edit('compose.yaml', (text) => text.replace('  php:\n', `$&    ${startFirst}\n`))
  await runWithoutLoss(t, `touch public/download.php; ${DEPLOY}`)
  await runWithoutLoss(t, 'essaim stack rollback guestbook')
})

test('a drain names what still depends on the machine', async () => {
  await run(`essaim api enable; essaim user add ana --role admin; essaim backup enable --to ${users.directory}/backups`)
  assert.match(await run('essaim backup now guestbook'), /guestbook_db.*: backed up/)
  const { stdout } = await project.try('local', 'essaim node drain --dry-run m1; essaim node drain --dry-run w1')
  assert.match(stdout, /depends on m1:\n- visitors of guestbook_nginx .*\n- the clients of ana .*\n- backups /)
  assert.match(stdout, /- it has restore points of guestbook_db/)
})
