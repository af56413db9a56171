/** Changes of plain containers reach DNS and the disk. The node's disk loses unsynced data in a power cut. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { after, before, test } from 'node:test'
import type { ContainerInspect } from '../../src/shared/api-types/containers.ts'
import { Disk } from '../chaos/disk.ts'
import { eventually, PRODUCT, TestCluster, type TestHost } from '../kit/cluster.ts'

const IMAGE = 'box:1'
/** Responds to each query with 192.0.2.99. */
const NAME_SERVER = `const socket = require('node:dgram').createSocket('udp4', (query, { port, address }) => {
  const response = Buffer.concat([query, Buffer.from('c00c000100010000003c0004c0000263', 'hex')])
  response.writeUInt16BE(0x8180, 2)
  response.writeUInt16BE(1, 6)
  socket.send(response, port, address)
}).bind(53, '127.0.0.1')`

let cluster: TestCluster
let m1: TestHost
let disk: Disk

before(async () => {
  cluster = await TestCluster.start({ name: 'e2chg', hosts: ['m1'] })
  m1 = cluster.host('m1')
  disk = new Disk(m1.dataRoot, '2G')
  await disk.format()
  await reboot()
  await cluster.importDemoImage(IMAGE)
})
after(() => cluster[Symbol.asyncDispose]())

async function reboot(): Promise<void> {
  await m1.host.kill()
  await disk.unmounted()
  m1.host = await cluster.network.addHost(m1.name, 11)
  await disk.mount(m1.host)
  await m1.startDaemon()
}

const start = (name: string, ...flags: readonly string[]): Promise<string> =>
  m1.docker('run', '--detach', '--name', name, '--init', '--no-healthcheck', ...flags, IMAGE, 'sleep', '1d')
const lookUp = async (client: string, name: string): Promise<string> =>
  (await m1.tryDocker('exec', client, 'nslookup', '-type=a', name)).stdout

test('a power cut right after run, network connect, stop or rm undoes none of them', async () => {
  const cutPower = async (): Promise<void> => {
    await disk.fail()
    await reboot()
  }
  const list = (): Promise<string> => m1.docker('ps', '--all', '--format', '{{.State}} {{.Networks}}')
  const untilRunning = () => eventually('the container to run', async () => (await list()).startsWith('running'))
  await m1.docker('network', 'create', 'back')
  await start('kept', '--restart', 'unless-stopped')
  await cutPower()
  await untilRunning()
  await m1.docker('network', 'connect', 'back', 'kept')
  await cutPower()
  await untilRunning()
  assert.match(await list(), /back/)
  await m1.docker('stop', 'kept')
  await cutPower()
  assert.equal(await m1.docker('inspect', '--format', '{{.State.Status}} {{.State.ExitCode}}', 'kept'), 'exited 143')
  await m1.docker('rm', 'kept')
  await cutPower()
  assert.equal(await list(), '')
})

test('system check starts a container and leaves nothing behind, or says why it cannot', async () => {
  const check = () => m1.host.run(['sh', '-c', `${PRODUCT}/bin/essaim --host unix://${m1.socket} system check || true`])
  assert.match(await check(), /test container.*has run\n.*user namespaces.*work/)
  await m1.host.run(['mount', '--bind', '/bin/false', '/usr/bin/bwrap'])
  const broken = await check()
  await m1.host.run(['umount', '/usr/bin/bwrap'])
  assert.match(broken, /MISSING.*test container/)
  assert.equal(await m1.docker('images', '--all', '--format', '{{.Repository}}'), 'box')
  assert.equal(await m1.docker('ps', '--all', '--quiet'), '')
})

const checkSystem = (): Promise<string> =>
  m1.host.run(['sh', '-c', `${PRODUCT}/bin/essaim --host unix://${m1.socket} system check; echo "status $?"`])

/** Runs a line of shell before each start of the host's program. */
async function wrapProgram(path: string, line: string): Promise<AsyncDisposable> {
  const fake = join(m1.host.stateDir, basename(path))
  // The sandbox has only /usr.
  const real = `/usr/local/games/${basename(path)}`
  writeFileSync(fake, `#!/bin/sh\n${line}\nexec ${real} "$@"\n`, { mode: 0o755 })
  const script = 'mountpoint -q ${2%/*} || mount -t tmpfs none ${2%/*}; cp $1 $2; mount --bind $0 $1'
  await m1.host.run(['sh', '-ec', script, fake, path, real])
  return {
    async [Symbol.asyncDispose]() {
      await m1.host.run(['umount', '--lazy', path])
    },
  }
}

/** Returns the files, mounts and processes of the checks. */
function findLeftovers(): Promise<string> {
  const script =
    'ls $0/probes; grep /try/ /proc/mounts; losetup --all | grep $0/probes; ls -l /proc/[0-9]*/root | grep /try/; true'
  return m1.host.run(['sh', '-c', `exec 2>/dev/null; ${script}`, m1.dataRoot])
}

test("system check finds a host's program that has a version, but fails at its job", async () => {
  const sound = await checkSystem()
  for (const job of ['copy', 'backup', 'layers', 'checkout', 'request', 'replica'])
    assert.match(sound, new RegExp(`test ${job}.*has run`))
  const failAt = (word: string): string => `case "$*" in *${word}*) echo '[ALERT] : broken' >&2; exit 23; esac`
  await using _rsync = await wrapProgram('/usr/bin/rsync', `[ "$1" = --version ] || ${failAt('-')}`)
  await using _haproxy = await wrapProgram('/usr/sbin/haproxy', failAt('.cfg'))
  await using _btrfs = await wrapProgram('/usr/bin/btrfs', failAt('receive'))
  const broken = await checkSystem()
  assert.match(broken, /MISSING.*test copy.*rsync failed: .*broken[^]*status 1/)
  assert.match(broken, /test request.*HAProxy does not start: broken/)
  assert.match(broken, /test replica.*btrfs failed: .*broken/)
  await eventually('the checks to leave nothing', async () => {
    assert.equal(await findLeftovers(), '')
    return true
  })
})

test('a commit succeeds if its container ends meanwhile', async () => {
  await start('source')
  await m1.docker('exec', 'source', 'sh', '-c', 'busybox head -c 40000000 /dev/urandom >/large')
  let isCommitting = true
  const commit = m1.tryDocker('commit', 'source', 'copy:1').finally(() => (isCommitting = false))
  const isPausedOrDone = async (): Promise<boolean> =>
    !isCommitting || ((await m1.api('GET', '/containers/source/json')).body as ContainerInspect).State.Paused
  while (!(await isPausedOrDone()));
  await m1.api('POST', '/containers/source/kill')
  assert.equal((await commit).stderr, '')
  assert.equal(await m1.docker('run', '--rm', 'copy:1', 'busybox', 'stat', '-c', '%s', '/large'), '40000000')
})

test('on an overlay, a renamed container has its new name and no longer its old one', async () => {
  await cluster.formSwarm(['m1'])
  await m1.docker('network', 'create', '--driver', 'overlay', '--attachable', 'front')
  for (const name of ['client', 'blue']) await start(name, '--network', 'front')
  const resolves = async (name: string): Promise<boolean> => (await lookUp('client', name)).includes('Address: 10.')
  await eventually('the old name', () => resolves('blue'))
  await m1.docker('rename', 'blue', 'green')
  await eventually('the new name', () => resolves('green'))
  assert.equal(await resolves('blue'), false)
})

test("the default bridge uses a name server on the host's loopback, and still has no names of its own", async () => {
  m1.host.spawn([process.execPath, '--eval', NAME_SERVER], { logFile: join(m1.host.stateDir, 'dns.log') })
  writeFileSync(join(m1.host.stateDir, 'etc/resolv.conf'), 'nameserver 127.0.0.1\n')
  await start('plain')
  await eventually('a response', async () => (await lookUp('plain', 'intranet.example')).includes('192.0.2.99'))
  assert.match(await lookUp('plain', 'plain'), /192\.0\.2\.99/)
})
