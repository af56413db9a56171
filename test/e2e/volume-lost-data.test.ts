/** A replicated volume is removed after a failover, while its old node still has data of that name. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { statusSays } from '../kit/monitoring.ts'
import { protectedVolume, replicated, untilReplicated } from '../kit/replicated.ts'
import { essaim, runningTask, volumesNamed } from '../kit/volumes.ts'

const NAMES = ['first', 'second']

let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2lost', hosts: ['m1', 'w1', 'w2'] })
  m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'redis')])
})
after(() => cluster[Symbol.asyncDispose]())

function create(constraint: string, ...mounts: readonly string[]): Promise<string> {
  const flags = ['--constraint', constraint, ...mounts.flatMap((mount) => ['--mount', mount])]
  return m1.docker('service', 'create', '--detach', '--name', 'db', ...flags, 'redis', '--appendonly', 'yes')
}

function run(script: string): Promise<string> {
  return eventually(`"${script}" to succeed`, async () => {
    const { host, container } = await runningTask(cluster, m1, 'db')
    return await host.docker('exec', container, 'sh', '-ec', script)
  })
}

test("the old node's data returns under another name, and the status names it", async () => {
  const options = replicated('every=1s', 'wait=12s')
  const mounts = [`src=first,dst=/data,${options}`, `src=second,dst=/files,${options}`]
  await create('node.role==worker', ...mounts)
  await run('redis-cli set order old | grep OK; echo old >/files/note; sync')
  for (const name of NAMES) await protectedVolume(m1, name)
  // A replica may take over while it is still empty, and the guard of databases would not start Redis on it.
  await Promise.all(NAMES.map((name) => untilReplicated(m1, name)))
  const { host: old } = await runningTask(cluster, m1, 'db')
  const successor = cluster.host(old.name === 'w1' ? 'w2' : 'w1')
  await old.host.kill()
  await eventually('the failover', async () => (await runningTask(cluster, m1, 'db')).host === successor)
  assert.equal(await run('redis-cli get order | grep old; cat /files/note'), 'old\nold')

  await m1.docker('service', 'rm', 'db')
  await eventually('the removal on the new owner', () => successor.docker('volume', 'rm', 'first'))
  await eventually('the removal by the manager', () => essaim(m1, 'volume', 'rm', 'second'))
  await eventually('the end of the record', async () => (await volumesNamed(m1, 'first')).length === 0)
  await cluster.startAgain(old)
  const lost = await eventually('the new names', async () => {
    const names = (await old.docker('volume', 'ls', '--quiet')).split('\n')
    return names.every((name) => name.includes('.lost-')) ? names : assert.fail(names.join())
  })
  for (const name of NAMES) await statusSays(m1, new RegExp(`^volume: Volume ${name}\\.lost-\\S+ has `, 'm'))

  await create(`node.hostname==${old.name}`, ...mounts)
  assert.equal(await run('redis-cli dbsize; ls /files'), '0')
  await m1.docker('service', 'rm', 'db')
  await create('node.role==worker', `src=${lost[0]},dst=/data`, `src=${lost[1]},dst=/files`)
  assert.equal(await run('redis-cli get order | grep old; cat /files/note'), 'old\nold')
})
