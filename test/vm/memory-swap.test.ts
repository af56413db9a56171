/** Evictions and the cgroups of stacks with cgroup v2 and swap: `npm run test:vm -- test/vm/memory-swap.test.ts`. */
import assert from 'node:assert/strict'
import { execSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { hostname } from 'node:os'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { TestCluster, type TestHost } from '../kit/cluster.ts'
import { memoryForContainers } from '../kit/greedy.ts'
import {
  assertUnharmed,
  createScript,
  deployScript,
  findContainer,
  holding,
  leaking,
  MEMORY_IMAGE,
  SETTLE_MS,
  trigger,
  untilFailed,
} from '../kit/memory-users.ts'

/** The host's own cgroup has processes, so version 2 gives its children no memory controller. */
const PARENT = '/swapping'
const read = (file: string): string => readFileSync(`/sys/fs/cgroup${PARENT}/${file}`, 'utf8').trim()

let cluster: TestCluster
let m1: TestHost

before(async () => {
  assert.equal(hostname(), 'vm', 'this test adds swap to the machine')
  execSync('modprobe zram && echo 200M >/sys/block/zram0/disksize && mkswap /dev/zram0 && swapon /dev/zram0')
  const flags = [...memoryForContainers(300), '--cgroup-parent', PARENT]
  cluster = await TestCluster.start({ name: 'vmswap', hosts: ['m1'], flags })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(MEMORY_IMAGE)
})
after(async () => cluster[Symbol.asyncDispose]())

test('a leak is evicted when memory and swap are both full, and the database survives', async () => {
  await createScript(m1, 'database', holding(150), '--mount=source=data,target=/data')
  await createScript(m1, 'leak', leaking(0.5))
  const database = await findContainer(m1, 'database')
  const leak = await findContainer(m1, 'leak')
  await delay(SETTLE_MS)
  await trigger(m1, leak)
  const error = await untilFailed(m1, 'leak')
  assert.ok(Number(/^evicted at (\d+) MiB, because it grew/.exec(error)?.[1]) > 300, error)
  await assertUnharmed(m1, database)
})

test('previews have a low CPU weight and half of the process ids', async () => {
  await deployScript(m1, 'branch', 'sleep 6000', { oom_score_adj: 1_000 })
  assert.equal(read('previews/cpu.weight'), '10')
  assert.equal(Number(read('previews/pids.max')), Math.ceil(Number(read('pids.max')) / 2))
})
