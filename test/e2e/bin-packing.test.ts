/** Services without reservations, on three small nodes and a large one. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, beforeEach, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { stringify } from 'yaml'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { memoryForContainers } from '../kit/greedy.ts'
import { assertUnharmed, MEMORY_IMAGE, SETTLE_MS, untilReported } from '../kit/memory-users.ts'
import { nodeIdOf, settledTasks, type ListedTask } from '../kit/service-tasks.ts'
import { startLoad } from '../kit/steady-load.ts'
import { TestUsers } from '../kit/users.ts'

const SMALL = ['w1', 'w2', 'w3']
const REQUESTS_PER_SECOND = 10

let cluster: TestCluster
let users: TestUsers
let large: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2pack', hosts: ['large', ...SMALL], flags: memoryForContainers(400) })
  large = cluster.host('large')
  await large.killDaemon('SIGTERM')
  await large.startDaemon(memoryForContainers(3_000))
  await cluster.formSwarm(['large'])
  await cluster.importDemoImage(MEMORY_IMAGE)
  users = new TestUsers(cluster, large)
  users.timeoutMs = 300_000
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})
beforeEach(async () => {
  await run('docker service ls -q | xargs -r docker service rm')
  await eventually('no tasks', async () => (await listTasks('running')).length === 0)
})

const run = (script: string): Promise<string> => users.run('local', script)

async function listTasks(state: string): Promise<readonly ListedTask[]> {
  const tasks = (await large.api('GET', '/tasks')).body as readonly ListedTask[]
  return tasks.filter(({ Status }) => Status.State === state)
}

async function activateOnly(...names: readonly string[]): Promise<void> {
  for (const { name } of cluster.hosts)
    await large.docker('node', 'update', '--availability', names.includes(name) ? 'active' : 'drain', name)
}

/** Its server stops if it loses its memory, as a real one would. */
const toService = (mebibytes: number) => ({
  image: MEMORY_IMAGE,
  command: [
    'sh',
    '-c',
    `trap 'exit 0' TERM; busybox mkfifo /tmp/pipe; sleep 6000 </tmp/pipe &
    (sleep 1; echo ok >/tmp/index.html; exec httpd -f -p 80 -h /tmp) &
    busybox dd if=/dev/zero bs=${mebibytes}M count=1 >/tmp/pipe & wait $$!`,
  ],
})

function toServices(count: number, mebibytes: number): object {
  return Object.fromEntries(Array.from({ length: count }, (_, index) => [`s${index}`, toService(mebibytes)]))
}

function release(stack: string, services: object): Promise<string> {
  writeFileSync(join(users.directory, 'compose.yaml'), stringify({ services }))
  return run(`essaim stack deploy -c compose.yaml ${stack} 2>&1`)
}

async function untilTop(pattern: RegExp): Promise<void> {
  await eventually(`${String(pattern)} in essaim top`, async () => {
    assert.match(await run('essaim top --no-stream'), pattern)
    return true
  })
}

test('nine services of 150 MiB are released on nodes of 3,000, 400 and 400 MiB, and no container dies', async () => {
  await activateOnly('large', 'w1', 'w2')
  await release('nine', toServices(9, 150))
  await untilTop(/(^nine_s\d .* CPU, 1[5-8]\dMiB\n?){9}/m)
  await untilTop(/needs .* more memory to take over the tasks of its largest node, large/)
  assert.deepEqual(await listTasks('failed'), [])
  assert.equal((await listTasks('running')).length, 9)
})

test('a release succeeds although a replica first lands on too small a node', async () => {
  await activateOnly('large', 'w1')
  await release('big', { app: { ...toService(600), deploy: { replicas: 2 } } })
  assert.match((await listTasks('failed'))[0]?.Status.Err ?? '', /^killed/, await run('docker service ps big_app'))
  const id = await nodeIdOf(large)
  assert.deepEqual(
    (await settledTasks(large, 'big_app', 2)).map(({ NodeID }) => NodeID),
    [id, id],
  )
})

test('an update keeps three replicas on three nodes, in either order', async () => {
  await activateOnly('large', 'w1', 'w2')
  await run(`docker service create -q --name web --replicas 3 --update-monitor 1ms ${MEMORY_IMAGE}`)
  for (const order of ['stop-first', 'start-first']) {
    await run(`docker service update -q --force --update-order ${order} web`)
    assert.equal(new Set((await settledTasks(large, 'web', 3)).map(({ NodeID }) => NodeID)).size, 3, order)
  }
})

test('a full node loses no request in a release, nor when a new node relieves it', async () => {
  await activateOnly('w1')
  await run('essaim http enable')
  const labels = {
    'traefik.enable': 'true',
    'traefik.http.routers.web.rule': 'PathPrefix(`/`)',
    'traefik.http.services.web.loadbalancer.server.port': '80',
  }
  const web = { ...toService(200), deploy: { labels } }
  const pinned = { ...toService(162), deploy: { labels: { 'essaim.task.move': 'never' } } }
  await release('full', { web, pinned })
  await untilTop(/^full_web .* CPU, 2\d\dMiB$/m)
  using load = startLoad(cluster, [`http://${large.address}/`], REQUESTS_PER_SECOND)

  const plan = await release('full', { web: { ...web, environment: { VERSION: '2' } }, pinned })
  assert.match(plan, /full_web stops each task before it starts the new one, because no suitable node has/)

  await activateOnly('w1', 'w2')
  const target = await nodeIdOf(cluster.host('w2'))
  await eventually('the move', async () => (await settledTasks(large, 'full_web', 1))[0]?.NodeID === target, 180_000)
  await untilReported(large, '/history', /A task of full_web moved from w1 to w2, because w1 was short of memory/)
  const { responses, failures } = await load.stop()
  assert.deepEqual([failures, await listTasks('failed')], [{}, []])
  assert.ok(responses > 0)
})

test('one of three nodes that are 70 % full fails: the forecast has warned, and no healthy task dies', async () => {
  await activateOnly(...SMALL)
  await release('six', toServices(6, 140))
  await delay(SETTLE_MS)
  const forecast = await users.try('local', 'essaim node drain --dry-run --failure w3')
  assert.match(forecast.stdout, /wait: it needs about \d+MB of memory/)
  assert.equal(forecast.status, 1)

  const lostId = await nodeIdOf(cluster.host('w3'))
  const healthy = (await listTasks('running')).filter(({ NodeID }) => NodeID !== lostId)
  assert.equal(healthy.length, 4)
  await cluster.host('w3').host.kill()
  await untilReported(large, '/tasks', /killed for lack of memory: waiting for \d+ MiB/)
  await eventually('a retry of both tasks', async () => (await listTasks('failed')).length >= 4, 120_000)

  await activateOnly('large', ...SMALL)
  for (let index = 0; index < 6; index += 1) await settledTasks(large, `six_s${index}`, 1)
  for (const { NodeID, Status } of healthy) {
    const hostname = await large.docker('node', 'inspect', '--format', '{{.Description.Hostname}}', NodeID)
    await assertUnharmed(cluster.host(hostname), Status.ContainerStatus?.ContainerID ?? '')
  }
})
