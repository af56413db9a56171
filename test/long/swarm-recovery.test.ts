/**
 * Recovery after a locked manager, a lost quorum, the return of a removed manager, and the loss of everything except a
 * backup.
 */
import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { DOCKER, eventually, ROOT, runCommand, TestCluster, type CommandResult, type TestHost } from '../kit/cluster.ts'
import { killManager, leaderAmong, managerState } from '../kit/manager-state.ts'
import { nodeIdOf, settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'recovery:1'
/** The address of m2 after it returns. */
const MOVED_TO = '198.18.72.212'
const WRONG_KEY = 'SWMKEY-1-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA'

let cluster: TestCluster
let m1: TestHost
let m2: TestHost
let m3: TestHost
/** Not a member of the swarm at first. */
let spare: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2erec', prefix: '198.18.72', hosts: ['m1', 'm2', 'm3', 'spare'] })
  ;[m1, m2, m3, spare] = cluster.hosts as [TestHost, TestHost, TestHost, TestHost]
  await m1.docker('swarm', 'init', '--advertise-addr', m1.address)
  const token = await m1.docker('swarm', 'join-token', '-q', 'manager')
  // Advertise an interface, because the node may return with another address.
  await m2.docker('swarm', 'join', '--advertise-addr', 'eth0', '--token', token, `${m1.address}:2377`)
  await cluster.join(m3, m1, token)
  await cluster.importDemoImage(IMAGE, [m1])
  await m1.docker('save', '--output', fileOf('image'), IMAGE)
  await eventually('all to vote', async () => (await managerState(m1)).managerCount === 3)
  writeFileSync(fileOf('secret'), 'hunter2')
  await m1.docker('secret', 'create', 'password', fileOf('secret'))
  await m1.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'web',
    '--replicas',
    '2',
    '--secret',
    'password',
    '--constraint',
    'node.hostname != m2',
    '--constraint',
    'node.hostname != m3',
    IMAGE,
  )
  await settledTasks(m1, 'web', 2)
})
after(async () => cluster[Symbol.asyncDispose]())

const fileOf = (name: string): string => `/run/e2erec/${name}`

function essaim(host: TestHost, ...args: readonly string[]): Promise<CommandResult> {
  return runCommand(join(ROOT, 'bin/essaim'), ['-H', `unix://${host.socket}`, ...args])
}

function unlock(host: TestHost, key: string): Promise<CommandResult> {
  return runCommand(DOCKER, ['-H', `unix://${host.socket}`, 'swarm', 'unlock'], {
    input: `${key}\n`,
    env: { DOCKER_CONFIG: '/nonexistent' },
  })
}

/** Simulates a power failure. For the cluster, the host's containers end too. */
async function die(host: TestHost): Promise<void> {
  const pid = await host.daemonPid()
  process.kill(pid, 'SIGKILL')
  await killManager(host)
}

/** Files below a directory. */
function filesIn(directory: string): readonly string[] {
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((each) => each.isFile())
    .map((each) => join(each.parentPath, each.name))
}

function bytesOf(file: string): Buffer {
  try {
    return readFileSync(file)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return Buffer.alloc(0)
    throw error
  }
}

/**
 * Returns the role in the node's certificate. The API cannot be asked, because it reports a starting manager as a
 * worker.
 */
function certifiedRole(host: TestHost): string | undefined {
  return /^OU=(.*)$/m.exec(
    new X509Certificate(readFileSync(`${host.dataRoot}/swarm/certificates/swarm-node.crt`)).subject,
  )?.[1]
}

test('an autolocked manager that starts again responds as docker does until it has the key, and a rotated key replaces it', async () => {
  const shown = await m1.docker('swarm', 'update', '--autolock=true')
  const first = /SWMKEY-1-\S+/.exec(shown)?.[0] ?? ''
  assert.equal(await m2.docker('swarm', 'unlock-key', '-q'), first)
  const key = await m1.docker('swarm', 'unlock-key', '--rotate', '-q')
  assert.notEqual(key, first)
  const keyFile = `${m2.dataRoot}/swarm/certificates/swarm-node.key`
  await eventually(
    'm2 to seal its keys with the new one',
    async () => logOf(m2).split('keys on disk updated').length > 2,
  )
  assert.match(readFileSync(keyFile, 'utf8'), /BEGIN ENCRYPTED PRIVATE KEY/)
  for (const file of filesIn(`${m2.dataRoot}/swarm`)) {
    // Segments are created and deleted while the manager writes.
    if (!existsSync(file)) continue
    assert.equal((statSync(file, { throwIfNoEntry: false })?.mode ?? 0) & 0o077, 0, `${file} is for root alone`)
    assert.equal(bytesOf(file).includes('hunter2'), false, `${file} holds a secret in the clear`)
  }

  await die(m2)
  await m2.host.run(['ip', 'address', 'del', `${m2.address}/24`, 'dev', 'eth0'])
  await m2.host.run(['ip', 'address', 'add', `${MOVED_TO}/24`, 'dev', 'eth0'])
  await m2.startDaemon()
  await eventually(
    'm2 to be locked',
    async () => (await m2.docker('info', '--format', '{{.Swarm.LocalNodeState}}')) === 'locked',
  )
  const refused = await m2.tryDocker('node', 'ls')
  assert.equal(
    refused.stderr.trim(),
    'Error response from daemon: Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.',
  )
  for (const wrong of [WRONG_KEY, first])
    assert.match((await unlock(m2, wrong)).stderr, /swarm could not be unlocked: invalid key provided/)
  assert.equal((await unlock(m2, key)).status, 0)
  await eventually('m2 to serve', async () => (await m2.docker('node', 'ls', '-q')).split('\n').length === 3)

  const id2 = await m2.docker('info', '--format', '{{.Swarm.NodeID}}')
  await eventually('the others to know where it is now', async () => {
    const seen = await m1.docker(
      'node',
      'inspect',
      '--format',
      '{{.ManagerStatus.Addr}} {{.ManagerStatus.Reachability}} {{.Status.Addr}}',
      id2,
    )
    return seen === `${MOVED_TO}:2377 reachable ${MOVED_TO}`
  })
  const known = await m3.docker('info', '--format', '{{range .Swarm.RemoteManagers}}{{.Addr}} {{end}}')
  assert.equal(known.includes(`${MOVED_TO}:2377`), true)

  await m1.docker('swarm', 'update', '--autolock=false')
  await eventually('m2 to open its keys', async () => readFileSync(keyFile, 'utf8').includes('BEGIN PRIVATE KEY'))
})

test('a backup is taken while the cluster serves, sealed, and holds what was acknowledged before', async () => {
  writeFileSync(fileOf('before'), 'x')
  await m2.docker('config', 'create', 'before', fileOf('before'))
  // Any manager can take a backup, not only the leader.
  const taken = await essaim(m3, 'swarm', 'snapshot', '--output', fileOf('backup'))
  assert.equal(taken.status, 0, taken.stderr)
  const key = /SWMBAK-1-\S+/.exec(taken.stderr)?.[0] ?? ''
  writeFileSync(fileOf('key'), `${key}\n`, { mode: 0o600 })
  assert.equal(statSync(fileOf('backup')).mode & 0o077, 0)
  const bytes = readFileSync(fileOf('backup'))
  for (const plain of ['hunter2', 'PRIVATE KEY', 'SWMTKN', 'password'])
    assert.equal(bytes.includes(plain), false, `${plain} is readable in the backup`)
  await m2.docker('config', 'create', 'later', fileOf('before'))
})

test('a lost quorum is recovered from a survivor, and a manager that was removed never comes back', async () => {
  const tokens = [
    await m1.docker('swarm', 'join-token', '-q', 'worker'),
    await m1.docker('swarm', 'join-token', '-q', 'manager'),
  ]
  const id2 = await m2.docker('info', '--format', '{{.Swarm.NodeID}}')
  const id3 = await m3.docker('info', '--format', '{{.Swarm.NodeID}}')
  await die(m2)
  await die(m3)
  await eventually('the quorum to be lost', async () =>
    (await m1.tryDocker('node', 'ls')).stderr.includes('does not have a leader'),
  )
  await m1.docker('swarm', 'init', '--force-new-cluster')
  assert.deepEqual(
    [await m1.docker('swarm', 'join-token', '-q', 'worker'), await m1.docker('swarm', 'join-token', '-q', 'manager')],
    tokens,
  )
  assert.equal(await m1.docker('service', 'ls', '--format', '{{.Name}}'), 'web')
  assert.equal(await m1.docker('secret', 'ls', '--format', '{{.Name}}'), 'password')
  assert.deepEqual(
    (await m1.docker('node', 'ls', '-q')).split('\n').sort(),
    [await m1.docker('info', '--format', '{{.Swarm.NodeID}}'), id2, id3].sort(),
  )
  await settledTasks(m1, 'web', 2)

  await eventually(
    'm3 to be down',
    async () => (await m1.docker('node', 'ls', '--filter', `id=${id3}`, '--format', '{{.Status}}')) === 'Down',
  )
  await m1.docker('node', 'rm', '--force', id3)
  await Promise.all([m2.startDaemon(), m3.startDaemon()])
  await eventually(
    'm2 to be a worker',
    async () =>
      (await m1.docker('node', 'ls', '--filter', `id=${id2}`, '--format', '{{.Status}} {{.ManagerStatus}}')) ===
      'Ready',
    60_000,
  )
  await eventually('m2 itself to have become one', async () => certifiedRole(m2) === 'swarm-worker', 60_000)
  await eventually('m3 to be refused', async () => logOf(m1).includes('was removed from the swarm'), 60_000)
  assert.equal((await m1.docker('node', 'ls', '-q')).split('\n').includes(id3), false)
  assert.equal((await managerState(m1)).managerCount, 1)
})

test('a lost cluster is restored from its backup on another machine', async () => {
  for (const host of [m2, m3]) await host.killDaemon('SIGKILL')
  await die(m1)
  const corrupt = readFileSync(fileOf('backup'))
  corrupt[corrupt.length >>> 1] = (corrupt[corrupt.length >>> 1] ?? 0) ^ 1
  writeFileSync(fileOf('corrupt'), corrupt)
  assert.match(
    (
      await essaim(
        spare,
        'swarm',
        'restore',
        '--key-file',
        fileOf('key'),
        '--advertise-addr',
        spare.address,
        fileOf('corrupt'),
      )
    ).stderr,
    /corrupt/,
  )
  writeFileSync(fileOf('wrong'), `SWMBAK-1-${'A'.repeat(43)}`)
  assert.match(
    (
      await essaim(
        spare,
        'swarm',
        'restore',
        '--key-file',
        fileOf('wrong'),
        '--advertise-addr',
        spare.address,
        fileOf('backup'),
      )
    ).stderr,
    /the key is wrong/,
  )
  assert.equal(await spare.docker('info', '--format', '{{.Swarm.LocalNodeState}}'), 'inactive')

  // Use the address of the lost manager, so that its nodes find the new one.
  await m1.host.run(['ip', 'address', 'del', `${m1.address}/24`, 'dev', 'eth0'])
  await spare.host.run(['ip', 'address', 'add', `${m1.address}/24`, 'dev', 'eth0'])
  const restored = await essaim(
    spare,
    'swarm',
    'restore',
    '--key-file',
    fileOf('key'),
    '--advertise-addr',
    m1.address,
    fileOf('backup'),
  )
  assert.equal(restored.status, 0, restored.stderr)
  assert.equal((await leaderAmong([spare])).name, 'spare')
  assert.equal(
    await spare.docker('config', 'ls', '--format', '{{.Name}}'),
    'before',
    'what was acknowledged before the backup, and nothing of later',
  )
  assert.equal(await spare.docker('secret', 'ls', '--format', '{{.Name}}'), 'password')
  assert.equal((await spare.docker('node', 'ls', '-q')).split('\n').length, 4, 'the nodes of then, and this one')
  const ready = (await spare.docker('node', 'ls', '--format', '{{.Hostname}} {{.Status}}')).match(/^\S+(?= Ready$)/gm)
  assert.deepEqual(ready, ['spare'], 'nodes that are gone are never shown as ready')
  assert.equal(await spare.docker('service', 'ls', '--format', '{{.Replicas}}'), '0/2')

  // The tasks of lost nodes move here. A backup has no images, so the tasks report the missing image until it is
  // imported.
  await eventually(
    'the tasks to miss their image',
    async () =>
      (
        await spare.docker('service', 'ps', '--no-trunc', '--filter', 'node=spare', '--format', '{{.Error}}', 'web')
      ).includes('cannot fetch image'),
    60_000,
  )
  assert.match(await spare.docker('load', '--input', fileOf('image')), /Loaded image: recovery:1/)
  const [task] = await settledTasks(spare, 'web', 2, 60_000)
  assert.equal(task?.NodeID, await nodeIdOf(spare))
  assert.equal(
    await spare.docker('exec', task?.Status.ContainerStatus?.ContainerID ?? '', 'cat', '/run/secrets/password'),
    'hunter2',
  )

  // A machine that was off has no ARP entry for the address.
  await m2.host.run(['ip', 'neigh', 'flush', 'dev', 'eth0'])
  await m2.startDaemon()
  const id2 = await nodeIdOf(m2)
  await eventually(
    'a node of the old cluster to be back',
    async () =>
      (await spare.docker('node', 'ls', '--filter', `id=${id2}`, '--format', '{{.Status}} {{.ManagerStatus}}')) ===
      'Ready',
  )
  await spare.docker('service', 'create', '--detach', '--name', 'again', '--constraint', `node.id == ${id2}`, IMAGE)
  await settledTasks(spare, 'again', 1)
  assert.equal(
    filesIn(`${spare.dataRoot}/swarm`).some((file) => readFileSync(file).includes('SWMBAK')),
    false,
    'the key of the backup is not kept',
  )
})

function logOf(host: TestHost): string {
  return readFileSync(`${host.dataRoot}/manager.log`, 'utf8')
}
