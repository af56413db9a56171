/** One greedy task does not take its node down, and users learn why a task was killed. Only the kernel kills here. */
// Runs alone: a node must get the CPU in time to react to the use of memory.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { shell } from '../kit/backup-cluster.ts'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { memoryForContainers } from '../kit/greedy.ts'
import { settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'memory:1'

let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2mem', hosts: ['m1'], flags: memoryForContainers(200) })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await shell(m1, 'essaim swarm update --pressure-relief=false')
  await cluster.importDemoImage(IMAGE)
})
after(async () => cluster[Symbol.asyncDispose]())

const create = (name: string, ...rest: readonly string[]): Promise<string> =>
  m1.docker('service', 'create', '--detach', '--restart-condition', 'none', '--name', name, ...rest)
const errorOf = (name: string): Promise<string> =>
  eventually(
    `an error of ${name}`,
    async () => (await m1.docker('service', 'ps', '--no-trunc', '--format', '{{.Error}}', name)) || undefined,
  )
const taking = (size: string): readonly string[] => [
  'busybox',
  'dd',
  'if=/dev/zero',
  'of=/dev/null',
  'count=1',
  `bs=${size}`,
]

test('a task that the kernel kills for its limit says so', async () => {
  await create('limited', '--limit-memory', '32m', IMAGE, ...taking('100M'))
  assert.equal(await errorOf('limited'), '"killed: out of memory (limit 32 MiB)"')
})

test("a task without a limit cannot take the system's memory, and its neighbour is not blamed", async () => {
  await create('neighbour', IMAGE)
  const [neighbour] = await settledTasks(m1, 'neighbour', 1)
  await create('greedy', IMAGE, ...taking('400M'))
  assert.equal(await errorOf('greedy'), '"killed: out of memory (the node has no memory left for containers)"')
  await m1.docker('kill', neighbour?.Status.ContainerStatus?.ContainerID ?? '')
  assert.equal(await errorOf('neighbour'), '"task: non-zero exit (137)"')
})

test('status names the services that have no limit on a node that ran out of memory', async () => {
  const status = JSON.stringify((await m1.api('GET', '/status')).body)
  assert.match(status, /have no limit there: [^"]*greedy/)
})

test("the scheduler does not hand out the system's memory", async () => {
  await create('fits', '--reserve-memory', '150m', IMAGE)
  await settledTasks(m1, 'fits', 1)
  await create('waits', '--reserve-memory', '100m', IMAGE)
  assert.match(await errorOf('waits'), /insufficient memory on 1 node/)
})
