/** Logs outlive their containers: searches through removed tasks on two nodes, with both clients and as a viewer. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { LogServices } from '../../src/shared/api-types/logs.ts'
import { findViolations, LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { eventually, PRODUCT, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { TestUsers } from '../kit/users.ts'

const IMAGE = 'logs:1'
const IDLE = 'exec sleep 1000'

let cluster: TestCluster
let users: TestUsers
let m1: TestHost
let w1: TestHost

const run = (script: string): Promise<string> => users.run('local', script)
const lines = async (script: string): Promise<readonly string[]> => (await run(script)).split('\n')
const archived = (host: TestHost): readonly string[] => {
  const directory = join(host.dataRoot, 'log-archive')
  return existsSync(directory) ? readdirSync(directory, { recursive: true, encoding: 'utf8' }) : []
}

async function create(name: string, node: string, script: string, ...flags: readonly string[]): Promise<void> {
  const stack = `com.docker.stack.namespace=${name.split('_')[0] ?? ''}`
  // An image can have this label too. Only the service's label may decide who reads the logs.
  const decoy = `com.docker.stack.namespace=${name.startsWith('shop') ? 'bank' : 'shop'}`
  await m1.docker(
    ...['service', 'create', '--detach', '--name', name, '--label', stack, '--container-label', decoy],
    ...['--constraint', `node.hostname==${node}`, '--stop-signal', 'KILL', ...flags, IMAGE, 'sh', '-c', script],
  )
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2logs', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
  await m1.docker('swarm', 'update', '--task-history-limit', '1')
  // Each task counts in a volume. The first three fail.
  const crashes = `echo >>/runs/n; n=$(wc -l </runs/n); echo "run $n: timeout" >&2; [ $n = 4 ] && ${IDLE}; exit 1`
  await create('shop_web', 'w1', crashes, '--restart-delay', '1ms', '--mount', 'src=runs,dst=/runs')
  await create('bank_db', 'm1', `echo 'the balance is secret'; ${IDLE}`)
  await eventually(
    'three removed tasks',
    async () => archived(w1).filter((name) => name.endsWith('.log')).length >= 3,
    90_000,
  )
  await eventually('the fourth task', async () => (await run('docker service logs shop_web 2>&1')).includes('run 4'))
  await create('shop_db', 'm1', `echo 'ERROR: disk'; ${IDLE}`)
  await eventually('the database', async () => (await run('docker service logs shop_db')).includes('ERROR'))
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

const RUNS = [1, 2, 3, 4].map((number) => `run ${number}: timeout`)

test('docker service logs shows each line of a crash loop once, with the names of the removed tasks', async () => {
  for (const client of ['docker', 'essaim']) {
    const shown = await lines(`${client} service logs shop_web 2>&1 >/dev/null`)
    assert.deepEqual(
      shown.map((line) => line.replace(/^shop_web\.1\.\w{12}@w1 +\| /, '')),
      RUNS,
    )
  }
  assert.deepEqual(await lines('docker service logs --raw --tail 5 shop_web 2>&1'), RUNS.slice(3))
})

test("the guides' searches find the lines of removed tasks, and sort a stack's lines from all nodes by time", async () => {
  const [service = '', stack = ''] =
    commandsOf(join(ROOT, 'docs/guides/logs.md')).get('Search the logs of services') ?? []
  const texts = async (command: string) => (await lines(command)).map((line) => line.split('| ')[1])
  assert.deepEqual(await texts(service), RUNS)
  assert.deepEqual(await texts(stack), [...RUNS, 'ERROR: disk'])
  for (const command of commandsOf(join(ROOT, 'docs/guides/monitoring.md')).get('Search logs') ?? assert.fail())
    assert.match(await run(command), /run 1/)
  assert.deepEqual(await lines('essaim stack logs --raw --tail 2 shop'), [RUNS[3], 'ERROR: disk'])
})

test('a search with invalid parameters or an unknown name is refused with the reason', async () => {
  for (const [query, status, message] of [
    ['grep=(', 400, /"grep".*Unterminated group/],
    ['tail=10001', 400, /"tail": it must be from 0 to 10000/],
    ['since=soon', 400, /"since"/],
    ['stream=stdin', 400, /stdout or stderr/],
    ['follow=1&until=1', 400, /"until"/],
    ['service=none', 404, /service none not found/],
    ['stack=none', 404, /stack none not found/],
  ] as const) {
    const response = await m1.api('GET', `/logs?${query}`)
    assert.equal(response.status, status, query)
    assert.match(JSON.stringify(response.body).replaceAll('\\', ''), message)
  }
})

test('lines that rotation has taken from a running container are compressed, and each is found once', async () => {
  const chatty = `seq 60000; while [ ! -e /go ]; do sleep 0.1; done; seq 60001 60003; echo other; ${IDLE}`
  await create('talk_app', 'w1', chatty, '--log-driver', 'json-file', '--log-opt', 'max-size=1m')
  await eventually('a compressed file', async () => archived(w1).some((name) => name.endsWith('.zst')), 90_000)
  const args = [
    '-H',
    `unix://${m1.socket}`,
    'service',
    'logs',
    '--raw',
    '--follow',
    '--grep',
    '^(59999|6000.)$',
    'talk_app',
  ]
  const follower = spawn(join(PRODUCT, 'bin/essaim'), args)
  try {
    let followed = ''
    follower.stdout.on('data', (chunk: Buffer) => (followed += chunk.toString()))
    await eventually('the stored lines', async () => followed.includes('60000'))
    await m1.docker('exec', 'talk_app', 'sh', '-c', ': >/go')
    await eventually('the new lines', async () => followed.includes('60003'))
    assert.equal(followed, '59999\n60000\n60001\n60002\n60003\n')
  } finally {
    follower.kill()
  }
  await run('docker service logs --raw talk_app | grep -v other >all; seq 60003 | cmp - all')
})

test('a viewer finds only the lines of its stacks, also after a service was removed', async () => {
  await run('essaim api enable')
  await users.add('eye', '--role viewer --stack shop')
  await m1.docker('service', 'rm', 'bank_db', 'shop_db')
  await eventually('both archives', async () => archived(m1).filter((name) => name.endsWith('.log')).length === 2)
  assert.equal(await run('essaim service logs --raw bank_db'), 'the balance is secret')
  const viewer = users.client('eye')
  const { text } = await eventually('the API for users', () => viewer.call('GET /logs'))
  assert.match(text, /run 1: timeout[^]*ERROR: disk/)
  assert.doesNotMatch(text, /secret|60000/)
  assert.equal((await viewer.call('GET /logs?service=bank_db')).status, 404)
  const { Services } = (await viewer.call('GET /logs/services')).json as LogServices
  assert.deepEqual(
    Services.map(({ Name, Removed }) => `${Name} ${String(Removed)}`),
    ['shop_db true', 'shop_web false'],
  )
})

test("a viewer gets the events of its services' containers, whatever labels a container has", async () => {
  const labels = ['com.docker.stack.namespace=shop', 'com.docker.swarm.task.id=forged'].map((each) => `--label=${each}`)
  await m1.docker('create', '--name', 'impostor', ...labels, IMAGE)
  const query = `since=1&until=${Date.now() / 1_000}&filters={"type":["container"]}`
  const { text } = await users.client('eye').ok(`GET /events?${query}`)
  assert.match(text, /"name":"shop_db\.1/)
  assert.doesNotMatch(text, /bank_db|impostor/)
})

test('following a stack includes a service that is added later, and no other', async (t) => {
  const args = ['-H', `unix://${m1.socket}`, 'stack', 'logs', '--follow', 'shop']
  const follower = spawn(join(PRODUCT, 'bin/essaim'), args)
  t.after(() => follower.kill())
  let followed = ''
  follower.stdout.on('data', (chunk: Buffer) => (followed += chunk.toString()))
  await eventually('the stored lines', async () => followed.includes('ERROR: disk'))
  await create('bank_late', 'm1', `echo stranger; ${IDLE}`)
  await eventually('the other service', async () => (await run('docker service logs bank_late')).includes('stranger'))
  await create('shop_late', 'm1', `echo newcomer; ${IDLE}`)
  await eventually('the new line', async () => /^shop_late\.1\.\w+@m1 +\| newcomer$/m.test(followed))
  assert.doesNotMatch(followed, /stranger/)
})

test("the dashboard's Logs page follows, searches, and shows JSON and colours but no markup", async () => {
  await using browser = await TestBrowser.start()
  using dashboard = await LocalDashboard.start(['-H', `unix://${m1.socket}`])
  const page = await browser.open(await dashboard.link())
  const list = page.getByRole('log')
  await page.goto(`${dashboard.origin}/#/logs?stack=shop`)
  await list.getByText('run 1: timeout').waitFor()
  const written = String.raw`\033[32mgreen\033[0m <img src=x>\n{"level":"error","msg":"no stock","order":7}\n`
  await m1.docker('exec', 'shop_web', 'sh', '-c', `echo -ne '${written}' >/proc/1/fd/1`)
  await list.getByText('error no stock order=7').waitFor()
  assert.equal(await list.locator('.logs-text .logs-green').textContent(), 'green')
  await list.getByText('<img src=x>').waitFor()
  assert.doesNotMatch((await findViolations(page)).join(), /logs/i)
  await page.getByRole('searchbox', { name: 'Search the logs' }).fill('RUN 2')
  await eventually('the search', async () => (await list.locator('.logs-text').allTextContents()).join() === RUNS[1])
  await page.goto(`${dashboard.origin}/#/logs?service=talk_app`)
  await page.getByRole('button', { name: 'Show earlier lines' }).click()
  await list.getByText('59500', { exact: true }).waitFor()
  const numbers = Array.from({ length: 599 }, (_, index) => String(59_405 + index))
  assert.deepEqual(await list.locator('.logs-text').allTextContents(), [...numbers, 'other'])
  const at = await list.locator('time').first().getAttribute('datetime')
  await page.goto(`${dashboard.origin}/#/logs?service=talk_app&at=${Date.parse(at ?? '')}`)
  await list.locator('.logs-moment').waitFor()
  assert.deepEqual(browser.faults, [])
})

test('a search names a node that does not respond, and finds its lines again after its restart', async () => {
  await w1.killDaemon('SIGKILL')
  const { status, stdout, stderr } = await users.try('local', 'essaim stack logs --raw shop')
  await w1.startDaemon()
  assert.deepEqual([status, stdout.replace('newcomer\n', '')], [1, 'ERROR: disk\n'])
  assert.match(stderr, /lines of node w1 are missing/)
  await eventually('the lines of w1', async () => (await run('essaim stack logs shop')).includes('run 1'))
})

test('a node that leaves the cluster deletes its archive', async () => {
  assert.notDeepEqual(archived(w1), [])
  await w1.docker('swarm', 'leave')
  assert.deepEqual(archived(w1), [])
})
