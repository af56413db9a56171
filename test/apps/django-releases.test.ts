/**
 * A month with Django, Celery, PostgreSQL and Redis. A deployer works from a laptop, while visitors upload photos. Its
 * commands have no terminal, so a question would fail them. `ESSAIM_TEST_SEED` chooses the faulty versions.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { after, before, test } from 'node:test'
import * as fc from 'fast-check'
import type { Release } from '../../src/shared/api-types/releases.ts'
import { eventually, PRODUCT, TestCluster } from '../kit/cluster.ts'
import { withConsent } from '../kit/consent.ts'
import { assertContained } from '../kit/contained.ts'
import { Project } from '../kit/project.ts'
import { runningTasksOf, tasksOf } from '../kit/service-tasks.ts'
import { Terminal } from '../kit/terminal.ts'
import { TestUsers } from '../kit/users.ts'
import type { Visits } from './gallery-visitors.ts'
import { loadImages } from './images.ts'

const GOOD_RELEASES = Number(process.env['ESSAIM_TEST_RELEASES'] ?? 10)
const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 1)
/** A release that hangs, and its way back, wait for several timeouts. */
const COMMAND_TIMEOUT_MS = 600_000

let cluster: TestCluster
let users: TestUsers
let project: Project
let site: string
let current = 'v0'

const run = (script: string): Promise<string> => project.run('dev', script)
const sql = (query: string, stack = 'gallery'): Promise<string> =>
  run(`essaim exec ${stack}_db psql -U postgres -Atc '${query}'`)

before(async () => {
  cluster = await TestCluster.start({ name: 'django', hosts: ['m1', 'w1'] })
  users = new TestUsers(cluster, cluster.host('m1'))
  users.timeoutMs = COMMAND_TIMEOUT_MS
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'django', 'postgres', 'redis')])
  // The test hosts have no DNS, and no access to Docker Hub.
  const { address } = cluster.host('w1')
  site = `http://${address}`
  const grants = `--domain ${address} --domain staging.test --image django --image postgres --image redis`
  await users.run('local', 'essaim api enable; essaim http enable')
  await users.add('dev', '--role deployer --stack gallery --stack staging', grants)
  project = new Project(users, 'gallery')
  await run(`essaim stack env set gallery DB_PASSWORD=hunter2 SECRET_KEY=first DOMAIN=${address}
    essaim stack deploy gallery`)
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

async function underLoad(action: () => Promise<unknown>): Promise<Visits> {
  const [file, ...args] = cluster.network.enterOutside([
    process.execPath,
    join(import.meta.dirname, 'gallery-visitors.ts'),
    site,
  ])
  const visitors = spawn(file, args, { stdio: ['pipe', 'pipe', 'inherit'] })
  await action().finally(() => visitors.stdin.end())
  return (await json(visitors.stdout)) as Visits
}

/** Statements of Python. */
interface Behaviour {
  readonly onStart?: string
  readonly onRequest?: string
}

function writeVersion(name: string, { onStart = 'pass', onRequest = 'pass' }: Behaviour = {}): Disposable {
  const lines = [
    'import os, random, threading, time',
    `NAME = "${name}"`,
    `def on_start(): ${onStart}`,
    `def on_request(): ${onRequest}`,
  ]
  return project.edit('gallery/version.py', () => lines.join('\n'))
}

test("the deployer's stack is contained", async () => {
  for (const service of ['web', 'worker', 'db', 'redis']) await assertContained(cluster, `gallery_${service}`)
})

/** Waits until the worker's task has ended. */
function awaitExitCode(taskId: string): Promise<number> {
  return eventually('the old worker to stop', async () => {
    const task = (await tasksOf(cluster.host('m1'), 'gallery_worker')).find(({ ID }) => ID === taskId)
    return task?.Status.State === 'shutdown' ? task.Status.ContainerStatus?.ExitCode : undefined
  })
}

test('good releases with uploads lose no request, and ask no question', async (t) => {
  const visits = await underLoad(async () => {
    for (let number = 1; number <= GOOD_RELEASES; number += 1) {
      const [worker] = await runningTasksOf(cluster.host('m1'), 'gallery_worker')
      writeVersion(`v${number}`)
      await run('essaim stack deploy gallery')
      current = `v${number}`
      assert.equal(await cluster.curl(site), current)
      assert.equal(await awaitExitCode(worker!.ID), 0, 'the old worker has not stopped cleanly')
    }
  })
  t.diagnostic(JSON.stringify(visits))
  assert.deepEqual(visits.failures, [])
  assert.ok(visits.uploads > GOOD_RELEASES)
  assert.equal(await sql('SELECT count(*) FROM gallery_photo'), String(visits.uploads))
  // A restart of Redis would reset this counter.
  const pushes = /^cmdstat_lpush:calls=(\d+)/m.exec(await run('essaim exec gallery_redis redis-cli info commandstats'))
  assert.ok(Number(pushes?.[1]) >= visits.uploads, `Redis has received ${pushes?.[1]} of ${visits.uploads} messages`)
  await eventually('the worker to read the photos', async () => {
    assert.equal(await run('essaim exec gallery_redis redis-cli llen celery'), '0')
    // A message that a stopping worker has fetched stays in Redis. Celery delivers it again only after an hour.
    const postponed = Number(await run('essaim exec gallery_redis redis-cli hlen unacked'))
    const unread = Number(await sql('SELECT count(*) FROM gallery_photo WHERE size IS NULL')) - postponed
    // Celery with Redis can also drop the message that arrives while a worker stops cleanly, even outside a container.
    assert.ok(unread <= GOOD_RELEASES, `${unread} of ${visits.uploads} photos are unread`)
    return true
  })
})

function openConsole(words: string): Terminal {
  const command = `--context dev stack run ${words}`.split(' ')
  const [file, ...args] = cluster.network.enterOutside([join(PRODUCT, 'bin/essaim'), ...command])
  return Terminal.run(file, args, { env: { DOCKER_CONFIG: users.directory } })
}

test('a console creates a superuser', async () => {
  using terminal = openConsole('gallery web python manage.py createsuperuser --email ana@example.org')
  const answers = [
    [/Username.*: /, 'ana'],
    [/Password: /, 'sesame'],
    [/again\): /, 'sesame'],
  ] as const
  for (const [question, answer] of answers) {
    await terminal.until(question)
    terminal.type(`${answer}\n`)
  }
  assert.equal(await terminal.ended, 0, terminal.shown)
  assert.doesNotMatch(terminal.shown, /sesame/)
  assert.equal(await sql('SELECT username FROM auth_user'), 'ana')
})

test('the laptop reaches the database, which asks for its password, and gets no second server', async () => {
  const startupMessage = String.raw`\0\0\0\027\0\3\0\0user\0postgres\0\0`
  const response = await run(`essaim port-forward gallery_db 5432 >../forward.log 2>&1 &
    trap "kill -INT $!; wait" EXIT
    until [ -s ../forward.log ]; do sleep 0.1; done
    printf '${startupMessage}' | socat -t 60 - TCP:127.0.0.1:5432`)
  assert.match(response, /SCRAM-SHA-256/)
  assert.match(
    await run('essaim stack run -e PGPASSWORD=hunter2 gallery db pg_dump -h db -U postgres'),
    /COPY public.gallery_photo/,
  )
  await assert.rejects(run('essaim stack run gallery db'), /a second server would corrupt/)
  await assert.rejects(run('echo postgres | essaim stack run -u postgres gallery db sh'), /Read-only file system/)
})

const seconds = (min: number, max: number) => fc.integer({ min, max }).map((count) => `time.sleep(${count})`)
const FAULTS: Readonly<Record<string, fc.Arbitrary<Behaviour>>> = {
  hangs: fc
    .constantFrom(0.5, 0.8, 1)
    .map((share) => ({ onRequest: `random.random() < ${share} and time.sleep(3600)` })),
  'is slow': fc.record({ onRequest: seconds(3, 8) }),
  'starts slowly behind its open port': fc.record({ onStart: seconds(60, 600) }),
  // With the status 3 of its worker, gunicorn itself ends.
  'crashes late': fc
    .integer({ min: 2, max: 6 })
    .map((delay) => ({ onStart: `threading.Timer(${delay}, os._exit, [3]).start()` })),
}

for (const [fault, behaviours] of Object.entries(FAULTS))
  test(`a version that ${fault} is not complete, and rolls back`, async (t) => {
    const [behaviour] = await fc.sample(behaviours, { seed: SEED, numRuns: 1 })
    using _version = writeVersion('faulty', behaviour)
    await underLoad(async () => {
      const { status, stdout, stderr } = await project.try('dev', 'essaim stack deploy --format json gallery')
      const result = JSON.parse(stdout) as { Release?: Release }
      t.diagnostic(JSON.stringify({ ...behaviour, cause: result.Release?.Cause?.Code }))
      assert.equal(status, 1, stderr)
      assert.partialDeepStrictEqual(result.Release, { State: 'failed', Cause: { Facts: { service: 'gallery_web' } } })
    })
    await eventually('the earlier version', async () => (await cluster.curl(site)) === current)
  })

test('a second replica has the same photos', async () => {
  using _replicas = project.edit('compose.yaml', (text) =>
    text.replace('  web:\n', '  web:\n    deploy: { replicas: 2 }\n'),
  )
  assert.deepEqual((await underLoad(() => run('essaim stack deploy gallery'))).failures, [])
  const list = (slot: number) => run(`essaim exec gallery_web.${slot} ls /media`)
  assert.match(await list(2), /photo/)
  assert.equal(await list(2), await list(1))
})

test("staging gets production's data a second time", async () => {
  await run(`essaim stack env set staging DB_PASSWORD=hunter2 SECRET_KEY=other DOMAIN=staging.test
    essaim stack deploy --data-from gallery staging`)
  await sql('DROP TABLE gallery_photo', 'staging')
  const output = await run(withConsent('essaim stack deploy --data-from gallery staging'))
  assert.match(output, /Start staging_db: done[^]*Run staging_migrate: done/)
  const count = 'SELECT count(*) FROM gallery_photo'
  assert.equal(await sql(count, 'staging'), await sql(count))
})

test('the earlier data of staging can be restored, which ends a console with a message', async () => {
  using shell = openConsole('staging db sh')
  await shell.until(/# /)
  const [point] = /before-restore-\w+/.exec(await run('essaim volume history staging_db'))!
  await run(`essaim volume restore --yes --point ${point} staging_db`)
  await shell.until(/volume staging_db is being restored/)
  assert.equal(await shell.ended, 125)
  await eventually('the database', () => sql('SELECT 1', 'staging'))
  await assert.rejects(sql('TABLE gallery_photo', 'staging'), /does not exist/)
})

test("a command whose output is lost with its node's essaimd does not succeed", async () => {
  await users.run('local', 'docker node update --availability pause m1')
  using shell = openConsole('gallery migrate sh')
  await shell.until(/# /)
  const worker = cluster.host('w1')
  await worker.killDaemon('SIGKILL')
  await worker.startDaemon()
  await shell.until(/did not finish: .*has restarted|disconnected from the command/)
  assert.equal(await shell.ended, 125)
})
