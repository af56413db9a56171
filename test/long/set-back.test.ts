/** A machine is set back to a snapshot of its disk, as a provider's console does it. The tests run in order. */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before } from 'node:test'
import { eventually, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { protectedVolume, replicated, volumeWhere, createScenario } from '../kit/replicated.ts'
import { essaim, runningTask, taskSays, tryEssaim } from '../kit/volumes.ts'

const IMAGE = 'essaim/demo:1'
/** The options of each service's volume, which has the service's name. */
const SERVICES = {
  local: 'volume-driver=local',
  restored: 'volume-driver=local',
  copied: replicated('every=1s', 'wait=12s', 'failover=manual'),
  accepted: replicated('every=1s', 'wait=12s', 'failover=manual'),
}
const NAMES = Object.keys(SERVICES)
const target = mkdtempSync(join(tmpdir(), 'set-back-'))
let cluster: TestCluster
let m1: TestHost
let w1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'longback', hosts: ['m1', 'w1', 'w2'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
  await m1.docker('node', 'update', '--availability=pause', 'w2')
  for (const [name, options] of Object.entries(SERVICES)) {
    await m1.docker(
      ...['service', 'create', '--detach', `--name=${name}`, '--constraint=node.role==worker'],
      ...['--restart-delay=1s', `--mount=src=${name},dst=/data,${options}`, IMAGE],
    )
    await inTask(name, 'echo ordered >/data/page; busybox sync /data/page')
  }
  await m1.docker('node', 'update', '--availability=active', 'w2')
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(target, { recursive: true })
})

const scenario = createScenario(() => cluster)

async function inTask(service: string, script: string): Promise<string> {
  const { host, container } = await runningTask(cluster, m1, service)
  return await host.docker('exec', container, 'sh', '-ec', script)
}

/** Switches w1 off, runs a script beside its data root, which is `$1`, and starts it again. */
async function whileOff(script: string): Promise<void> {
  await w1.host.kill()
  await eventually('w1 to be down', async () => /w1 +Down/.test(await m1.docker('node', 'ls')))
  const { status, stderr } = await runCommand('sh', ['-ec', script, 'sh', w1.dataRoot])
  assert.equal(status, 0, stderr)
  await cluster.startAgain(w1)
}

/** Waits until the newest snapshot on w2 has this page. */
async function awaitReplica(name: string, page: string): Promise<void> {
  const { ID } = await volumeWhere(m1, name, () => true)
  const host = cluster.host('w2')
  const script = `cd ${host.dataRoot}/pool; cat snapshots/${ID}/$(ls -v complete/${ID} | tail -1)/page`
  await eventually(`the replica to have ${page}`, async () =>
    (await host.host.run(['sh', '-ec', script])).includes(page),
  )
}

/** Changes the page until the store knows a later generation than any snapshot, which may be one ahead of it. */
async function pay(name: string): Promise<void> {
  await runningTask(cluster, m1, name)
  const { Generation } = await volumeWhere(m1, name, () => true)
  await eventually('two more generations', async () => {
    await inTask(name, 'echo paid >/data/page; busybox sync /data/page; sleep 1')
    return (await volumeWhere(m1, name, () => true)).Generation >= Generation + 2
  })
}

scenario('a running task stops when its machine is set back together with its memory', async () => {
  const record = join(w1.dataRoot, 'volumes/local/volume.json')
  const older = readFileSync(record)
  await pay('local')
  const { container } = await runningTask(cluster, m1, 'local')
  // The containers keep running, and essaimd has the older record, as after the restore of a running machine.
  await w1.killDaemon('SIGTERM')
  const newer = readFileSync(record)
  writeFileSync(record, older)
  await w1.startDaemon()
  await taskSays(m1, 'local', /node w1 was set back/)
  await eventually(
    'the container to stop',
    async () => !(await w1.docker('ps', '-q', '--no-trunc')).includes(container),
  )
  await w1.killDaemon('SIGTERM')
  writeFileSync(record, newer)
  await w1.startDaemon()
  assert.equal(await inTask('local', 'cat /data/page; echo ordered >/data/page; busybox sync /data/page'), 'paid')
})

scenario('no task starts on a disk that was set back, and the status says why', async () => {
  for (const name of ['copied', 'accepted']) await awaitReplica(name, 'ordered')
  await whileOff('cp -a --sparse=always $1 $1.snapshot')
  // The pauses between a node's measurements double, so no volume may wait for its turn.
  await Promise.all(NAMES.map(pay))
  for (const name of ['copied', 'accepted']) await awaitReplica(name, 'paid')
  await essaim(m1, 'backup', 'enable', '--to', target)
  await essaim(m1, 'backup', 'now')
  await whileOff('mv $1 $1.newer; cp -a --sparse=always $1.snapshot $1')
  for (const name of NAMES)
    await taskSays(m1, name, new RegExp(`node w1 was set back, so volume ${name} has older data`))
  assert.equal(await w1.docker('ps', '--quiet'), '')
  assert.match((await tryEssaim(m1, 'status')).stdout, /Volume local has older data, because the disk of node w1/)
})

scenario('the tasks continue when the newer disk is back', async () => {
  await whileOff('rm -r $1; mv $1.newer $1')
  for (const name of NAMES) assert.equal(await inTask(name, 'cat /data/page'), 'paid')
  const refused = await tryEssaim(m1, 'volume', 'update', '--accept-older-data', 'local')
  assert.match(refused.stderr, /node w1 has not reported older data of volume local/)
})

scenario('a replica keeps the newer data and can take over, and the older data is kept apart', async () => {
  await whileOff('rm -r $1; mv $1.snapshot $1')
  await taskSays(m1, 'copied', /essaim volume failover/)
  await eventually('the failover', () => essaim(m1, 'volume', 'failover', '--force', 'copied', 'w2'))
  assert.equal(await inTask('copied', 'cat /data/page'), 'paid')
  await eventually('the older data', async () => /copied\.lost-/.test(await essaim(m1, 'volume', 'ls')))
})

scenario('the older data is not backed up, so a restore brings back the newer data', async () => {
  await taskSays(m1, 'restored', /restore a backup/)
  const { status, stdout, stderr } = await tryEssaim(m1, 'backup', 'now', 'restored')
  assert.notEqual(status, 0)
  assert.match(stdout + stderr, /its disk was set back/)
  await essaim(m1, 'backup', 'restore', 'restored')
  assert.equal(await inTask('restored', 'cat /data/page'), 'paid')
  await eventually('the older data', async () => /restored\.before-restore-/.test(await essaim(m1, 'volume', 'ls')))
})

scenario('the user can accept the older data, which then replaces the replica', async () => {
  for (const name of ['local', 'accepted']) {
    await taskSays(m1, name, /--accept-older-data/)
    await essaim(m1, 'volume', 'update', '--accept-older-data', name)
    assert.equal(await inTask(name, 'cat /data/page'), 'ordered')
  }
  await essaim(m1, 'volume', 'update', '--opt=failover=auto', 'accepted')
  await protectedVolume(m1, 'accepted')
  assert.match(await essaim(m1, 'history'), /The volume local continues with the older data on w1/)
  await w1.host.kill()
  await volumeWhere(m1, 'accepted', ({ Node }) => Node === 'w2')
  assert.equal(await inTask('accepted', 'cat /data/page'), 'ordered')
})
