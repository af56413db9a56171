/** When a node's memory runs out, the task that caused it stops, and its steady neighbours keep running. */
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { TestCluster, eventually, runCommand, type TestHost } from '../kit/cluster.ts'
import { GREEDY_COMMAND, memoryForContainers } from '../kit/greedy.ts'
import {
  assertUnharmed,
  createScript,
  findContainer,
  holding,
  leaking,
  MEMORY_IMAGE,
  SETTLE_MS,
  trigger,
  untilFailed,
  untilReported,
} from '../kit/memory-users.ts'

const GROWN = /^evicted at \d+ MiB, because it grew until its node ran out of memory$/
const ARRIVED = /^evicted at \d+ MiB, because its node ran out of memory while it was starting$/

let cluster: TestCluster
let m1: TestHost
let w1: TestHost
const containers = new Map<string, string>()
const idOf = (service: string): string => containers.get(service) ?? ''

async function start(name: string, script: string, ...flags: readonly string[]): Promise<void> {
  await createScript(m1, name, script, ...flags)
  containers.set(name, await findContainer(m1, name))
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2evict', hosts: ['m1', 'w1'], flags: memoryForContainers(400) })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  await cluster.formSwarm(['m1'], ['--availability=drain'])
  await cluster.importDemoImage(MEMORY_IMAGE)
  await Promise.all([
    start('database', holding(150), '--mount=source=data,target=/data'),
    start('web', holding(130)),
    start('slow', leaking(0.7)),
    start('fast', leaking(0.01)),
    // The kernel spares a task with data until the node has seen it grow, so this leak must outlast a few readings.
    start('uploads', leaking(1), '--mount=source=uploads,target=/data'),
    start('offline', leaking(0.1)),
  ])
  await delay(SETTLE_MS)
})
after(async () => cluster[Symbol.asyncDispose]())

afterEach(async () => {
  for (const service of ['database', 'web']) await assertUnharmed(w1, idOf(service))
})

test('a preview is evicted first, and then a slow leak; status and history name the leak', async () => {
  const ContainerSpec = { Image: MEMORY_IMAGE, Args: ['sh', '-c', holding(20)], OomScoreAdj: 1_000 }
  await m1.api('POST', '/services/create', {
    Name: 'preview',
    TaskTemplate: { ContainerSpec, RestartPolicy: { Condition: 'none' } },
  })
  await findContainer(m1, 'preview')
  await trigger(w1, idOf('slow'))
  assert.match(await untilFailed(m1, 'preview'), /builds and previews go first/)
  assert.match(await untilFailed(m1, 'slow'), GROWN)
  await untilReported(m1, '/status', /slow\.1\.\w+ needed the memory/)
  await untilReported(m1, '/status', /Look for a leak[^}]*--limit-memory SIZE slow/)
  await untilReported(m1, '/history', /A task of slow was evicted, because it grew/)
})

test('a fast leak of small workers is evicted, and so is a leak with a volume', async () => {
  for (const service of ['fast', 'uploads']) {
    await trigger(w1, idOf(service))
    assert.match(await untilFailed(m1, service), GROWN)
  }
})

test('new tasks that do not fit are evicted, however fast they allocate', async () => {
  const scripts = { one: holding(140), two: holding(140), late: `sleep 2; ${holding(140)}` }
  await Promise.all(Object.entries(scripts).map(([name, script]) => createScript(m1, name, script)))
  for (const name of Object.keys(scripts)) assert.match(await untilFailed(m1, name), ARRIVED)
})

test('a build that does not fit is evicted, and says so', async () => {
  const dockerfile = `FROM ${MEMORY_IMAGE}\nRUN ${holding(140)}`
  const build = `echo '${dockerfile}' | DOCKER_BUILDKIT=0 docker -H unix://${w1.socket} build --force-rm -`
  assert.match((await runCommand('sh', ['-c', build])).stderr, /the build was evicted at \d+ MiB/)
})

test('a plain container that leaks loses only workers, and no task is evicted for it', async () => {
  await w1.docker('run', '--detach', '--name=plain', MEMORY_IMAGE, ...GREEDY_COMMAND)
  await untilReported(m1, '/status', /outside services ran out of memory: plain/)
  // By then, the full node has become its baseline.
  await delay(5_000)
  assert.equal(await w1.docker('inspect', '--format={{.State.Running}}', 'plain'), 'true')
  await w1.docker('rm', '--force', 'plain')
})

test('a node evicts without managers, also after essaimd was killed', async () => {
  await m1.killDaemon('SIGTERM')
  await w1.killDaemon('SIGKILL')
  await w1.startDaemon()
  await trigger(w1, idOf('offline'))
  await eventually('the eviction', async () =>
    GROWN.test(await w1.docker('inspect', '--format={{.State.Error}}', idOf('offline'))),
  )
  await m1.startDaemon()
  assert.match(await untilFailed(m1, 'offline'), GROWN)
})
