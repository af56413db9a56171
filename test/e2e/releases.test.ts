/** A project that was written for `docker compose up` is deployed from a machine without Docker, under load. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import type { LoadResult } from '../kit/load-client.ts'
import { Project } from '../kit/project.ts'
import { MAX_OUTSTANDING_FOR_HTTPD, startLoad } from '../kit/steady-load.ts'
import { TestUsers } from '../kit/users.ts'

/** The nightly run makes five. */
const GOOD_RELEASES = Number(process.env['ESSAIM_TEST_RELEASES'] ?? 2)
const REQUESTS_PER_SECOND = 20

let cluster: TestCluster
let users: TestUsers
let project: Project
let [m1, w1] = [] as unknown as [TestHost, TestHost]
/** The version that the last good release has deployed. */
let current = 'v0'

before(async () => {
  cluster = await TestCluster.start({ name: 'e2rel', hosts: ['m1', 'w1'], flags: ['--alert-delay', '4'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), loadImages([m1, w1], 'postgres', 'redis')])
  await users.run('local', 'essaim api enable; essaim http enable')
  await users.add('boss', '--role admin')
  // Without access to Docker Hub, the images have to be granted.
  await users.add('dev', '--role deployer --stack shop', `--domain ${w1.address} --image postgres --image redis`)
  project = new Project(users, 'shop')
  // The test hosts have no DNS.
  project.edit('.env', (text) => text.replace('shop.example.org', w1.address))
  project.edit('app/index.html', () => '<h1>Shop</h1>')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

const page = (): string => `http://${w1.address}/page.sh`
const sql = (query: string): Promise<string> => m1.docker('exec', 'shop_db.1', 'psql', '-U', 'postgres', '-Atc', query)
const runningTasks = async (service: string): Promise<readonly string[]> =>
  (await m1.docker('service', 'ps', '-q', '--filter', 'desired-state=running', `shop_${service}`)).split('\n')

async function assertVersionEverywhere(version: string): Promise<void> {
  for (const task of ['shop_web.1', 'shop_web.2', 'shop_worker.1'])
    assert.equal(await m1.docker('exec', task, 'cat', '/app/version'), version, task)
  assert.equal(await cluster.curl(page()), version)
}

async function underLoad(action: () => Promise<unknown>): Promise<LoadResult> {
  using load = startLoad(cluster, [page()], REQUESTS_PER_SECOND, MAX_OUTSTANDING_FOR_HTTPD)
  await action()
  return await load.stop()
}

test('an admin deploys the project unchanged, and its migration runs once', async () => {
  const output = await project.run('boss', 'essaim stack deploy shop')
  assert.match(
    output,
    /Build shop_web: done[^]*Run shop_migrate: done[^]*Deploy shop_web: done[^]*Release 1 of shop is complete/,
  )
  assert.equal(output.split('\n').at(-1), `http://${w1.address}`)
  await assertVersionEverywhere('v0')
  assert.equal(await sql('SELECT count(*) FROM migrations'), '1')
})

test('when a deployer deploys the same project, no task is replaced', async () => {
  const tasks = (): Promise<unknown> => Promise.all(['web', 'worker', 'db', 'redis'].map(runningTasks))
  const first = await tasks()
  await project.run('dev', 'essaim stack deploy shop')
  assert.deepEqual(await tasks(), first)
  assert.equal(await project.run('dev', 'essaim stack diff --exit-code shop'), 'Nothing would change.')
  const result: unknown = JSON.parse(await project.run('dev', 'essaim stack diff --format json shop'))
  assert.partialDeepStrictEqual(result, { Plan: { Changes: [] } })
})

test('good releases lose no request, and leave the database alone', async () => {
  const database = await runningTasks('db')
  const { failures, bodies } = await underLoad(async () => {
    for (let number = 1; number <= GOOD_RELEASES; number += 1) {
      project.edit('app/version', () => (current = `v${number}`))
      await project.run(number % 2 === 1 ? 'dev' : 'boss', 'essaim stack deploy shop')
      await assertVersionEverywhere(current)
    }
  })
  assert.deepEqual(failures, {})
  assert.equal(Object.keys(bodies).length, GOOD_RELEASES + 1)
  assert.deepEqual(await runningTasks('db'), database)
})

test('a release that crashes rolls back as a whole, shows the last lines, loses no request, and sends an alert', async () => {
  const logFile = join(w1.host.stateDir, 'alerts.log')
  w1.host.spawn([process.execPath, join(ROOT, 'test/kit/alert-receiver.ts'), w1.address, '8025'], { logFile })
  await users.run('local', `essaim alert add http://${w1.address}:8025/hook`)
  using _version = project.edit('app/version', () => 'crash')
  using _bug = project.edit('app/web.sh', (text) => `echo 'Error: cannot find module express' >&2; exit 3\n${text}`)
  const { failures } = await underLoad(async () => {
    const { status, stderr } = await project.try('dev', 'essaim stack deploy shop')
    assert.equal(status, 1)
    assert.match(stderr, /\| Error: cannot find module express\n[^]*has failed: .*shop_web.*3/)
  })
  assert.deepEqual(failures, {})
  await assertVersionEverywhere(current)
  assert.match((await users.try('dev', 'essaim status')).stdout, /release \d+ of .*shop.* failed/i)
  await eventually('the alert', async () => /release \d+ of .*shop.* failed/i.test(readFileSync(logFile, 'utf8')))
})

test('a release that responds with status 500 rolls back as a whole', async () => {
  using _version = project.edit('app/version', () => 'errors')
  using _bug = project.edit(
    'app/page.sh',
    () => String.raw`printf 'Status: 500 Oops\r\nConnection: close\r\nContent-Length: 0\r\n\r\n'`,
  )
  await underLoad(async () => {
    const { status, stderr } = await project.try('dev', 'essaim stack deploy shop')
    assert.equal(status, 1)
    assert.match(stderr, /has failed: .*shop_web.*with a server error/)
  })
  await assertVersionEverywhere(current)
})

test('without visitors, a release whose page names a missing script rolls back', async () => {
  using _bug = project.edit('app/index.html', () => '<script src="/gone.js"></script>')
  const { status, stderr } = await project.try('dev', 'essaim stack deploy shop')
  assert.equal(status, 1)
  assert.match(stderr, /has failed: .*gone\.js, which does not load[^]*--skip-traffic-check/)
  await assertVersionEverywhere(current)
})

test('a release whose requests hang rolls back as a whole', async () => {
  using _version = project.edit('app/version', () => 'hangs')
  using _bug = project.edit('app/page.sh', () => 'exec sleep 600')
  {
    using _load = startLoad(cluster, [page()], 5)
    const { status, stdout, stderr } = await project.try('dev', 'essaim stack deploy --format json shop')
    assert.equal(status, 1)
    assert.partialDeepStrictEqual(JSON.parse(stdout), {
      Error: { Code: 'no-answers' },
      Release: { State: 'failed', Cause: { Facts: { service: 'shop_web' } } },
    })
    assert.match(stderr, /has failed: the new tasks of shop_web left \d+ of \d+ requests without a response/)
  }
  await assertVersionEverywhere(current)
})

test('a migration that fails leaves the services alone', async () => {
  using _version = project.edit('app/version', () => 'unmigrated')
  using _bug = project.edit('migrations/2.sql', () => 'ALTER TABLE nothing ADD COLUMN price int;')
  const web = await runningTasks('web')
  const { status, stderr } = await project.try('dev', 'essaim stack deploy shop')
  assert.equal(status, 1)
  assert.match(stderr, /relation "nothing" does not exist[^]*has failed: .*shop_migrate/)
  assert.deepEqual(await runningTasks('web'), web)
  await assertVersionEverywhere(current)
})

test('a build that fails shows its output, and changes nothing', async () => {
  using _bug = project.edit('Dockerfile', (text) => `${text}RUN echo "syntax error in line $((3 + 4))"; exit 1\n`)
  const web = await runningTasks('web')
  const { status, stderr } = await project.try('dev', 'essaim stack deploy --quiet shop')
  assert.equal(status, 1)
  assert.match(stderr, /\| .*syntax error in line 7[^]*has failed: .*shop_web/)
  assert.deepEqual(await runningTasks('web'), web)
})

test('a release that waits for a wrong port says so, blocks a second one, and can be cancelled', async () => {
  using _bug = project.edit('app/web.sh', (text) => text.replace('-p 3000', '-p 127.0.0.1:3000'))
  await project.run('dev', 'essaim stack deploy --detach shop')
  const number = await users.run('dev', 'essaim stack history --format {{.Number}} shop | head -1')
  await eventually('the reason', async () =>
    (await users.run('dev', `essaim stack history shop ${number}`)).includes('listens only on localhost'),
  )
  const second = await project.try('boss', 'essaim stack deploy shop')
  assert.equal(second.status, 1)
  assert.match(second.stderr, /in progress/)
  assert.match(await users.run('dev', 'essaim stack cancel shop'), /was cancelled/)
  await assertVersionEverywhere(current)
})

test('a label with a closed port needs consent, and changes nothing without it', async () => {
  using _label = project.edit('compose.yaml', (text) => text.replace("port: '3000'", "port: '8090'"))
  const { status, stderr } = await project.try('dev', 'essaim stack deploy shop')
  assert.equal(status, 1)
  assert.match(stderr, /port 8090, but its running tasks listen on port 3000.*essaim stack deploy shop --confirm/s)
  await assertVersionEverywhere(current)
})

test('one command rolls back several releases, without running a migration', async () => {
  const migrations = await sql('SELECT count(*) FROM migrations')
  const complete = await users.run(
    'dev',
    `essaim stack history --format '{{.Number}} {{.Result}}' shop | grep complete`,
  )
  const targetNumber = parseInt(complete.split('\n')[1] ?? '')
  const { failures } = await underLoad(() => users.run('dev', `essaim stack rollback shop ${targetNumber}`))
  assert.deepEqual(failures, {})
  await assertVersionEverywhere(`v${GOOD_RELEASES - 1}`)
  assert.equal(await sql('SELECT count(*) FROM migrations'), migrations)
  const history = await users.run('dev', 'essaim stack history shop')
  assert.match(
    history,
    RegExp(`^NUMBER +CREATED +USER +COMMIT +CHANGES +RESULT\\n\\d+ .* dev +back to ${targetNumber}: .* complete\\n`),
  )
})
