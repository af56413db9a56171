/** The commands that follow an `essaim compose up` which was killed, and what `up` shows while it waits. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const SERVER = { image: 'base:1', command: ['httpd', '-f'], stop_grace_period: '0s' }
const QUICK = { ...SERVER, deploy: { update_config: { monitor: '1ms' } } }
/** Its release does not end by itself. */
const SLOW = { ...SERVER, deploy: { update_config: { monitor: '1h' } } }

let cluster: TestCluster
let users: TestUsers

const run = (script: string): Promise<string> => users.run('local', script)
const writeProject = (name: string, services: object): void =>
  users.write('compose.yaml', JSON.stringify({ name, services }))

/** Returns a script that starts a command in the background, and waits for a line of its output. */
const startUntil = (command: string, line: string): string =>
  `: >log; essaim compose ${command} </dev/null >>log 2>&1 &
  until grep -q '${line}' log; do kill -0 $! || grep -q '${line}' log || { cat log >&2; exit 1; }; sleep 0.2; done`
const interruptUp = (line: string): Promise<string> =>
  run(`${startUntil('up -d', line)}; kill -9 $!; wait $! || true; cat log`)

before(async () => {
  cluster = await TestCluster.start({ name: 'e2cint', hosts: ['m1'] })
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  users = new TestUsers(cluster, cluster.host('m1'))
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('up is refused while another up watches its release, and replaces that once it has been killed', async () => {
  writeProject('shop', { web: SLOW })
  const refusal = await run(`${startUntil('up -d', 'Watch the new tasks')}
    essaim compose up -d </dev/null 2>&1 || true; kill -9 $!; wait $! || true`)
  assert.match(refusal, /is in progress, and another command watches it/)

  const container = await run('essaim compose ps -q web')
  writeProject('shop', { web: QUICK })
  assert.match(await run('essaim compose up -d 2>&1'), /replaces release 1 of shop.*Release 2 of shop is complete/s)
  assert.equal(await run('essaim compose ps -q web'), container)
})

test('a command for another service leaves the release of a killed up alone, and a restart of its service replaces it', async () => {
  writeProject('mail', { web: QUICK, other: QUICK })
  await run('essaim compose up -d')
  writeProject('mail', { web: { ...SLOW, environment: { VERSION: '2' } }, other: QUICK })
  await interruptUp('Watch the new tasks')
  await run('essaim compose restart other; essaim compose stop other')
  assert.match(await run('essaim compose restart web 2>&1'), /replaces release 2 of mail.*Restarted mail_web/s)
  assert.equal(await run(`essaim compose ps --services; essaim compose exec web sh -c 'echo $VERSION'`), 'web\n2')
})

test('stop waits for the migration of a killed up, and says so', async () => {
  const migrate = {
    ...QUICK,
    command: ['sh', '-c', 'echo migrating; until [ -e /go ]; do sleep 0.2; done'],
    deploy: {},
  }
  writeProject('blog', {
    migrate,
    web: { ...SLOW, depends_on: { migrate: { condition: 'service_completed_successfully' } } },
  })
  await interruptUp('Run blog_migrate')
  await eventually('the migration', async () => (await run('essaim compose logs migrate')).includes('migrating'))
  await run(`${startUntil('stop', 'Waiting for the migration blog_migrate')}
    docker exec $(docker ps -qf name=blog_migrate) sh -c '>/go'; wait $!`)
  assert.equal(await run('essaim compose ps -q'), '')
  assert.match(await run('essaim stack history blog 1'), /cancelled.*Run blog_migrate: done/s)
})

test('down ends a first release that is still building', async () => {
  writeProject('wiki', { pages: { build: { context: '.', dockerfile_inline: 'FROM base:1\nRUN sleep 1000' } } })
  await interruptUp('Build wiki_pages')
  await run('essaim compose down')
  assert.match(await run('essaim stack history wiki 1'), /^Release 1 of wiki: cancelled/)
})

test('up shows the log of a crash while its release still runs', async () => {
  const app = { ...SERVER, restart: 'always', command: ['sh', '-c', 'echo no license; exit 3'] }
  writeProject('news', { db: QUICK, app: { ...app, depends_on: ['db'] } })
  const output = await interruptUp('| no license')
  assert.match(output, /^news_app has crashed: it exited with status 3\n {2}\| no license/m)
  assert.doesNotMatch(output, /Deploy news_app: failed/)
})
