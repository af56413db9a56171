/** A container can write the record of the project's files in its volume, so nobody may rely on that record. */
// Needs: git
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { TestCluster, type TestHost } from '../kit/cluster.ts'
import { findToken } from '../kit/consent.ts'
import { TestUsers } from '../kit/users.ts'

const TOOL = {
  image: 'base:1',
  user: '1000',
  command: 'sleep 1d',
  volumes: ['./data:/data'],
  stop_grace_period: '0s',
  deploy: { update_config: { monitor: '1ms' } },
}
/** A comparison of the deep record in essaimd itself needs several times as much. */
const MAX_GROWTH_MB = 100

let cluster: TestCluster
let users: TestUsers
let manager: TestHost

const inProject = (script: string): Promise<string> => users.run('local', `exec 2>&1; cd project; ${script}`)

before(async () => {
  cluster = await TestCluster.start({ name: 'records', hosts: ['m1'] })
  manager = cluster.host('m1')
  users = new TestUsers(cluster, manager)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  await users.run('local', 'mkdir -p project/data')
  users.write('project/compose.yaml', JSON.stringify({ services: { tool: TOOL } }))
  await inProject('printf trusted >data/script; git init -q; git add -A; essaim stack deploy ops')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

/** Runs a script, and returns by how many MB the peak of essaimd's memory has exceeded its earlier use. */
async function measureGrowth(script: string): Promise<number> {
  const directory = `/proc/${await manager.daemonPid()}`
  const readPeakMb = (): number => Number(/VmHWM:\s+(\d+)/.exec(readFileSync(`${directory}/status`, 'utf8'))![1]) / 1024
  // Resets the peak; see proc(5).
  writeFileSync(`${directory}/clear_refs`, '5')
  const earlierMb = readPeakMb()
  await inProject(script)
  return readPeakMb() - earlierMb
}

/** Returns a valid record with 108,000 paths, which share none of their 63 directories. */
function createDeepRecord(): string {
  const pairs = Array.from({ length: 108_000 }, (_, index) => [`${index}${'/a'.repeat(63)}`, 'f'])
  return JSON.stringify({ versions: [{ image: 'x', files: pairs.slice(0, 54_000), kept: pairs.slice(54_000) }] })
}

test('a copy gets the tracked files of its own release, and keeps the untracked ones', async () => {
  await inProject(`essaim exec ops_tool sh -c 'printf hostile >/data/script; printf ,orders >/data/orders'`)
  const copy = 'essaim stack deploy --data-from ops ops2'
  const read = 'essaim exec ops2_tool cat /data/script /data/orders'
  await inProject(copy)
  assert.equal(await inProject(read), 'trusted,orders')

  // A refresh changes no service.
  await inProject(`${copy} --confirm ${findToken(await inProject(`! ${copy}`))}`)
  assert.equal(await inProject(read), 'trusted,orders')
})

test('the plan names a file that both a task and the project have changed', async () => {
  const plan = await inProject('printf second >data/script; essaim stack diff ops')
  assert.match(plan, /\+ files in \.\/data: script/)
  assert.match(plan, /production's are kept/)
  assert.doesNotMatch(plan, /has not said/)
})

test("a huge record does not fill essaimd's memory, in a plan or at the start of a task", async () => {
  users.write('record.json', createDeepRecord())
  const forge = 'cd /data; rm script; mv .essaim old; mkdir .essaim; cat >.essaim/files.json'
  await inProject(`docker exec -i $(docker ps -q -f name=ops_tool) sh -c '${forge}' <../record.json`)
  for (const command of ['diff', 'deploy']) {
    const growthMb = await measureGrowth(`essaim stack ${command} ops`)
    assert.ok(growthMb < MAX_GROWTH_MB, `essaimd has grown by ${growthMb} MB in ${command}`)
  }
  assert.equal(await inProject('essaim exec ops_tool cat /data/script'), 'second')
})
