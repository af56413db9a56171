/** No task starts on empty or partial data by accident, and what the cluster says about failures and space is true. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before } from 'node:test'
import type { ClusterStatus } from '../../src/shared/api-types/status.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { statusSays } from '../kit/monitoring.ts'
import { createScenario, protectedVolume, replicated, volumeWhere } from '../kit/replicated.ts'
import { essaim, runningTask, taskSays, tryEssaim } from '../kit/volumes.ts'

const IMAGE = 'essaim/demo:1'
const ON_WORKERS = ['--constraint', 'node.role==worker']
let cluster: TestCluster
let m1: TestHost, w1: TestHost, w2: TestHost
const scenario = createScenario(() => cluster)

before(async () => {
  cluster = await TestCluster.start({ name: 'e2prom', hosts: ['m1', 'w1', 'w2'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  w2 = cluster.host('w2')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
})
after(() => cluster[Symbol.asyncDispose]())

const create = (name: string, mount: string, ...rest: readonly string[]): Promise<string> =>
  m1.docker('service', 'create', '--detach', '--name', name, '--restart-delay', '1s', '--mount', mount, ...rest)

async function shell(service: string, script: string): Promise<string> {
  const { host, container } = await runningTask(cluster, m1, service)
  return host.docker('exec', container, 'sh', '-c', script)
}

async function replaceTask(service: string, ...flags: readonly string[]): Promise<void> {
  const old = await runningTask(cluster, m1, service)
  await m1.docker('service', 'update', '--detach', '--force', ...flags, service)
  await eventually('a new task', async () => (await runningTask(cluster, m1, service)).id !== old.id)
}

/** Makes an image that only this host has. */
async function derive(host: TestHost, name: string, change: string): Promise<void> {
  const container = await host.docker('create', IMAGE)
  await host.docker('commit', '--change', change, container, name)
  await host.docker('rm', container)
}

function diskProblemSays(pattern: RegExp): Promise<boolean> {
  return eventually(`a problem of a disk to say ${String(pattern)}`, async () => {
    const { Problems } = (await m1.api('GET', '/status')).body as ClusterStatus
    const text = Problems.map(({ Severity, Message }) => `${Severity}: ${Message}`).join('\n')
    return pattern.test(text) || assert.fail(text)
  })
}

scenario(
  'status names the right mount when a service writes beside its volume, into a volume of the image',
  async () => {
    await derive(m1, 'pg:18', 'VOLUME /var/lib/pg')
    await create('beside', 'src=beside,dst=/var/lib/pg/data', '--constraint', 'node.hostname==m1', 'pg:18')
    await shell('beside', 'echo 1 >/var/lib/pg/data/inside; echo 1 >/var/lib/pg/.history; echo 18 >/var/lib/pg/version')
    await statusSays(m1, /beside loses data .*: it writes \/var\/lib\/pg\/version to \/var\/lib\/pg, outside/)
    const { stdout } = await tryEssaim(m1, 'status')
    assert.match(stdout.replaceAll(/\s+/g, ' '), /mount the volume at \/var\/lib\/pg instead of \/var\/lib\/pg\/data/)
    await m1.docker('service', 'rm', 'beside')
  },
)

scenario('a changed driver is refused with the command that converts the volume, and accepted after it', async () => {
  await create('notes', 'src=notes,dst=/data', ...ON_WORKERS, IMAGE)
  await shell('notes', 'echo kept >/data/note')
  const flags = ['--mount-add', `src=notes,dst=/data,${replicated('every=1s')}`]
  const { status, stderr } = await m1.tryDocker('service', 'update', '--detach', ...flags, 'notes')
  assert.equal(status, 1)
  const [, fix = ''] =
    /"essaim (volume update --driver replicated --opt every=1s notes@w\d)"/.exec(stderr) ?? assert.fail(stderr)
  await essaim(m1, ...fix.split(' '))
  await replaceTask('notes', ...flags)
  assert.equal(await shell('notes', 'cat /data/note'), 'kept')
  await protectedVolume(m1, 'notes')
})

scenario('volume ls shows the lag of a replica that has fallen behind', async () => {
  const standby = cluster.host((await protectedVolume(m1, 'notes')).Replication?.Copies[0]?.Node ?? '')
  const pid = await standby.daemonPid()
  process.kill(pid, 'SIGSTOP')
  try {
    await shell('notes', 'echo >/data/later')
    await eventually('the lag', async () =>
      /the replica on w\d is \d\d+ s behind/.test(await essaim(m1, 'volume', 'ls')),
    )
  } finally {
    process.kill(pid, 'SIGCONT')
  }
  await volumeWhere(m1, 'notes', ({ Status }) => Status === '')
})

scenario('the node of a replica fetches a new image in advance, and a prune keeps it', async () => {
  await derive(m1, 'notes:2', 'ENV VERSION=2')
  await replaceTask('notes', '--image', 'notes:2')
  const standby = cluster.host((await protectedVolume(m1, 'notes')).Replication?.Copies[0]?.Node ?? '')
  const image = await m1.docker('service', 'inspect', '--format', '{{.Spec.TaskTemplate.ContainerSpec.Image}}', 'notes')
  await eventually('the image', () => standby.docker('image', 'inspect', image))
  const holder = await standby.docker('create', IMAGE)
  await standby.docker('image', 'prune', '--all', '--force')
  await standby.docker('image', 'inspect', image)
  await standby.docker('rm', holder)
})

scenario('a replica does not take over without the image, and does as soon as its node has it', async () => {
  await essaim(m1, 'volume', 'update', '--opt', 'wait=12s', 'notes')
  const { host: owner } = await runningTask(cluster, m1, 'notes')
  const standby = owner === w1 ? w2 : w1
  await owner.docker('tag', IMAGE, 'localhost:1/private:1')
  await replaceTask('notes', '--no-resolve-image', '--image', 'localhost:1/private:1')
  await statusSays(m1, /no automatic failover, because w\d lacks the image localhost:1\/private:1/)
  const { stdout, stderr } = await tryEssaim(m1, 'node', 'drain', '--dry-run', '--failure', owner.name)
  assert.match((stdout + stderr).replaceAll(/\s+/g, ' '), /no replica may take over by itself.*lacks the image/)
  await owner.host.kill()
  await volumeWhere(m1, 'notes', ({ Status }) => /^waiting for w\d, because w\d lacks the image/.test(Status))
  await standby.docker('tag', IMAGE, 'localhost:1/private:1')
  await eventually('the failover', async () => (await runningTask(cluster, m1, 'notes')).host === standby)
  assert.equal(await shell('notes', 'cat /data/note'), 'kept')
  await m1.docker('service', 'rm', 'notes')
  await cluster.startAgain(owner)
})

scenario('a permission to start with an empty volume counts once', async () => {
  await create('once', 'src=once,dst=/data', '--label', 'essaim.volume.move=never', ...ON_WORKERS, IMAGE)
  await shell('once', 'echo first >/data/note')
  const { host: first } = await runningTask(cluster, m1, 'once')
  await first.host.kill()
  await taskSays(m1, 'once', /is down; .*; start that node, or restore a backup/)
  await m1.docker('service', 'update', '--detach', '--label-add', 'essaim.volume.move=empty', 'once')
  await eventually('another node', async () => (await runningTask(cluster, m1, 'once')).host !== first)
  assert.equal(await shell('once', 'ls /data; echo second >/data/note'), '')
  const { host: second } = await runningTask(cluster, m1, 'once')
  await Promise.all([cluster.startAgain(first), second.killDaemon('SIGKILL')])
  await taskSays(m1, 'once', new RegExp(`node ${second.name} is down; the task waits for it`))
  await second.startDaemon()
  assert.equal(await shell('once', 'cat /data/note'), 'second')
  await m1.docker('service', 'rm', 'once')
})

scenario('status reports a host directory without inodes and a full pool, and names what has grown', async () => {
  const pool = join(m1.host.stateDir, 'small-pool')
  const directory = join(m1.host.stateDir, 'few-inodes')
  const script =
    'truncate -s 400M $0.img; mkfs.btrfs -q $0.img; mkdir $0 $1; mount $0.img $0; mount -t tmpfs -o nr_inodes=50 x $1'
  await m1.host.run(['sh', '-ec', script, pool, directory])
  await m1.killDaemon('SIGTERM')
  await m1.startDaemon(['--volume-pool', pool])
  const flags = ['--mount', `type=bind,src=${directory},dst=/host`, '--constraint', 'node.hostname==m1', IMAGE]
  await eventually('the service', () => create('hog', `src=hog,dst=/data,${replicated('copies=1')}`, ...flags))
  await shell(
    'hog',
    'for n in $(busybox seq 60); do busybox touch /host/$n; done; busybox fallocate -l 200M /data/first; busybox dd if=/dev/zero of=/data/big bs=1M conv=fsync; true',
  )
  await diskProblemSays(
    /^critical: The file system of a mount on node m1 is nearly full: 0 of 50 inodes are free.*few-inodes/m,
  )
  await diskProblemSays(/^critical: The pool of replicated volumes on node m1 is nearly full: .* volume hog \(\d+/m)
  await m1.docker('service', 'rm', 'hog')
})

scenario('a volume that is named after its node stays with its task when the host is renamed', async () => {
  const nodeId = await w1.docker('info', '--format', '{{.Swarm.NodeID}}')
  await create('named', 'src=v-{{.Node.Hostname}},dst=/data', '--constraint', `node.id==${nodeId}`, IMAGE)
  await shell('named', 'echo kept >/data/note')
  await w1.killDaemon('SIGTERM')
  await w1.host.run(['hostname', 'renamed'])
  await w1.startDaemon()
  await volumeWhere(m1, 'v-w1', ({ Node }) => Node === 'renamed')
  const old = await w1.docker('ps', '--quiet', '--filter', 'name=named')
  await m1.docker('service', 'update', '--force', '--update-monitor', '1s', 'named')
  const container = await w1.docker('ps', '--quiet', '--filter', 'name=named')
  assert.notEqual(container, old)
  assert.equal(await w1.docker('exec', container, 'cat', '/data/note'), 'kept')
  assert.doesNotMatch(await w1.docker('volume', 'ls', '--quiet'), /v-renamed/)
})
