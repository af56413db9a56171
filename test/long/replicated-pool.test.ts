/** The pool of replicated volumes grows, goes missing, and is lost with all machines. The tests run in order. */
import assert from 'node:assert/strict'
import { existsSync, mkdtempSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before } from 'node:test'
import { backupsOf } from '../kit/backup-cluster.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { protectedVolume, replicated, volumeWhere, createScenario } from '../kit/replicated.ts'
import { essaim, runningTask, taskSays, tryEssaim } from '../kit/volumes.ts'

const IMAGE = 'essaim/demo:1'
const GIB = 1024 ** 3
const directory = mkdtempSync(join(tmpdir(), 'replicated-pool-'))
let cluster: TestCluster
let manager: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'longpool', hosts: ['m1', 'w1', 'w2'] })
  manager = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(directory, { recursive: true })
})

const scenario = createScenario(() => cluster)
const otherWorker = ({ name }: TestHost): TestHost => cluster.host(name === 'w1' ? 'w2' : 'w1')
const toImage = ({ dataRoot }: TestHost): string => join(dataRoot, 'pool.img')

/** Creates a service with a volume of the same name, and writes `paid` to its file `page`. Returns its host. */
async function create(name: string, ...options: readonly string[]): Promise<TestHost> {
  await manager.docker(
    ...['service', 'create', '--detach', `--name=${name}`, '--constraint=node.role==worker'],
    ...['--restart-delay=1s', `--mount=src=${name},dst=/data,${replicated('every=1s', ...options)}`, IMAGE],
  )
  await inTask(name, 'echo paid >/data/page; busybox sync /data/page')
  return (await runningTask(cluster, manager, name)).host
}

async function inTask(service: string, script: string): Promise<string> {
  const { host, container } = await runningTask(cluster, manager, service)
  return await host.docker('exec', container, 'sh', '-ec', script)
}

/** Waits until the snapshots on a host have the file `page`. */
async function awaitReplica(host: TestHost, name: string): Promise<void> {
  const { ID } = await volumeWhere(manager, name, ({ Replication }) => Replication?.Copies[0]?.Current === true)
  const script = `cd ${host.dataRoot}/pool; cat snapshots/${ID}/$(ls complete/${ID} | head -1)/page`
  await eventually('the replica to have the file', async () =>
    (await host.host.run(['sh', '-ec', script])).includes('paid'),
  )
}

/** Boots a host whose pool file is at `<file>.away`. */
async function bootWithoutPool(host: TestHost): Promise<void> {
  await host.host.kill()
  renameSync(toImage(host), `${toImage(host)}.away`)
  await cluster.startAgain(host)
}

scenario('a task does not start while its pool file is missing, and finds its data when the file is back', async () => {
  const host = await create('manual', 'failover=manual')
  await bootWithoutPool(host)
  await taskSays(manager, 'manual', /pool\.img is missing: put it back/)
  assert.match((await host.tryDocker('info')).stderr, /pool\.img is missing/)
  assert.equal(existsSync(toImage(host)), false)
  renameSync(`${toImage(host)}.away`, toImage(host))
  assert.equal(await inTask('manual', 'cat /data/page'), 'paid')
  await manager.docker('service', 'rm', 'manual')
  await eventually('the volume to be removed', () => essaim(manager, 'volume', 'rm', 'manual'))
})

scenario(
  'a replica takes over from a node that has lost its pool file, and that node then gets a new replica',
  async () => {
    const host = await create('shop', 'wait=20s')
    await protectedVolume(manager, 'shop')
    await awaitReplica(otherWorker(host), 'shop')
    await bootWithoutPool(host)
    await volumeWhere(manager, 'shop', ({ Node }) => Node === otherWorker(host).name)
    assert.equal(await inTask('shop', 'cat /data/page'), 'paid')
    await host.host.run(['rmdir', join(host.dataRoot, 'pool')])
    await protectedVolume(manager, 'shop')
  },
)

scenario('the pools of a volume and of its replica grow while a task writes more than their first size', async () => {
  const { host } = await runningTask(cluster, manager, 'shop')
  for (let file = 0; file < 8; file += 1)
    await inTask('shop', `busybox dd if=/dev/urandom of=/data/large${file} bs=1M count=256 conv=fsync`)
  const sums = await inTask('shop', 'busybox md5sum /data/large*')
  await essaim(manager, 'volume', 'move', 'shop', otherWorker(host).name)
  assert.equal((await runningTask(cluster, manager, 'shop')).host, otherWorker(host))
  assert.equal(await inTask('shop', 'busybox md5sum /data/large*; busybox rm /data/large*'), sums)
  for (const each of [host, otherWorker(host)]) assert.ok(statSync(toImage(each)).size > 2 * GIB, each.name)
})

scenario(
  'after the loss of all machines, a replicated volume is restored, gets a replica, and fails over',
  async () => {
    const target = join(directory, 'target')
    const keyFile = join(directory, 'key')
    await create('site', 'wait=12s')
    await backupsOf(manager, 'site')
    writeFileSync(keyFile, /ESSAIM-1\S+/.exec(await essaim(manager, 'backup', 'enable', '--to', target))![0])
    await essaim(manager, 'backup', 'now')
    await cluster[Symbol.asyncDispose]()

    cluster = await TestCluster.start({ name: 'longpool', hosts: ['new1', 'new2', 'new3'] })
    manager = cluster.host('new1')
    const flags = ['--from', target, '--key-file', keyFile, '--advertise-addr', manager.address]
    const { status, stdout, stderr } = await tryEssaim(manager, 'backup', 'restore', '--cluster', ...flags)
    assert.match(stdout, /Restored volume site on new1/)
    // The services need workers, which have not joined yet.
    assert.match(stderr, /these do not run again: .*node\.role==worker/)
    assert.equal(status, 1)
    const token = await manager.docker('swarm', 'join-token', '--quiet', 'worker')
    for (const name of ['new2', 'new3']) await cluster.join(cluster.host(name), manager, token)
    assert.equal(await inTask('site', 'cat /data/page'), 'paid')

    const { Node: owner, Driver } = await protectedVolume(manager, 'site')
    assert.equal(Driver, 'replicated')
    await cluster.host(owner).host.kill()
    await volumeWhere(manager, 'site', ({ Node }) => Node !== owner)
    assert.equal(await inTask('site', 'cat /data/page'), 'paid')
  },
)
