/** A process in a container puts pipes, devices and links where essaimd reads or writes files for it. */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { request, type ClientRequest } from 'node:http'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { DEFAULT_LAUNCH_LIMIT } from '../../src/engine/components.ts'
import { eventually } from '../kit/cluster.ts'
import { rawTar } from '../kit/raw-tar.ts'
import { AttackedHost, HOST_PROGRAMS, TIMEOUT_MS, RUNTIME } from './attacked-host.ts'

const host = new AttackedHost('f')
before(() => host.start())
after(() => host.remove())

test('a container whose /etc/passwd is a pipe does not stop essaimd when a command or a health check runs', async () => {
  const id = await host.launch('rm -f /etc/passwd /etc/group; mkfifo /etc/passwd /etc/group; echo ready; sleep 1000', {
    Healthcheck: { Test: ['CMD', 'test', '-p', '/etc/passwd'], Interval: 100_000_000, Timeout: 5e9, Retries: 1 },
  })
  await host.printed(id, 'ready')
  // runc opens the file itself, and waits there until essaimd gives up.
  const [output, health] =
    RUNTIME === 'runc' ? [/did not start the process within/, 'unhealthy'] : [/^alive\n$/, 'healthy']
  assert.match((await host.exec(id, ['echo', 'alive'])).output, output)
  await eventually('health', async () => (await host.inspect(id)).State.Health?.Status === health, TIMEOUT_MS)
  const { Processes } = (await host.call('GET', `/containers/${id}/top`)).json<{ Processes: unknown[] }>()
  assert.ok(Processes.length < 5, `blocked processes stay: ${JSON.stringify(Processes)}`)
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('containers that block the runtime at their start do not keep others from starting', async () => {
  await host.importImage('pipe:1', (tree) =>
    execFileSync('sh', ['-c', 'mkdir -p etc; rm -f etc/passwd; mkfifo etc/passwd'], { cwd: tree }),
  )
  const ids = await Promise.all(
    Array.from({ length: DEFAULT_LAUNCH_LIMIT }, () => host.create('true', { Image: 'pipe:1' })),
  )
  const starts = ids.map(async (id) => (await host.daemon.call('POST', `/containers/${id}/start`)).text)
  assert.equal((await host.run('echo served')).output, 'served\n')
  if (RUNTIME === 'runc') assert.equal(await Promise.race([...starts, Promise.resolve('blocked')]), 'blocked')
  for (const text of await Promise.all(starts))
    assert.match(text, RUNTIME === 'runc' ? /did not start the process/ : /^$/)
  for (const id of ids) await host.call('DELETE', `/containers/${id}?force=1`)
})

test('accounts that are named like numbers, or have too large ids, do not make a user root', async () => {
  await host.importImage('accounts:1', (tree) => {
    mkdirSync(`${tree}/etc`, { recursive: true })
    writeFileSync(`${tree}/etc/passwd`, '1000:x:0:0::/:\nlarge:x:4294967296:0::/:\n')
    writeFileSync(`${tree}/etc/group`, '1000:x:0:\n')
  })
  const id = await host.launch('echo $(id -u) $(id -g); exec sleep 1000', { Image: 'accounts:1', User: '1000:1000' })
  await host.printed(id, '\n')
  assert.equal(await host.logs(id), '1000 1000\n')
  await assert.rejects(host.exec(id, ['id'], { User: 'large' }), /unable to find user large/)
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('the labels of an image do not make its container the task of a service', async () => {
  const labels = 'LABEL kept=1 com.docker.swarm.task.id=x com.docker.swarm.service.name=database'
  await host.importImage('poser:1', () => undefined, [labels])
  const id = await host.launch('exec sleep 1000', { Image: 'poser:1' })
  assert.equal((await host.daemon.call('GET', '/containers/database/json')).status, 404)
  assert.deepEqual((await host.inspect(id)).Config.Labels, { kept: '1' })
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('directories that are deeper than the longest path are deleted with their container and volume', async () => {
  const dig =
    'for (@ARGV) { chdir $_; for (1..300) { mkdir "abyss\\xff" x 4; chdir "abyss\\xff" x 4 or die } } print "dug"'
  const id = await host.launch(`perl -e '${dig}' / /v`, { HostConfig: { Binds: ['deep:/v', ...HOST_PROGRAMS] } })
  await host.printed(id, 'dug')
  await host.call('GET', '/system/df')
  const remains = (): boolean =>
    spawnSync('find', [host.daemon.directory, '-name', 'abyss*', '-print', '-quit'], { env: { LC_ALL: 'C' } }).stdout
      .length > 0
  assert.ok(remains())
  await host.call('DELETE', `/containers/${id}?force=1`)
  await host.call('DELETE', '/volumes/deep')
  await eventually('the deletion', async () => !remains(), TIMEOUT_MS)
})

test("a link from /etc/passwd to a file of the host does not give a container the host's users", async () => {
  writeFileSync(host.path('passwd'), 'intruder:x:4242:0::/:/bin/sh\n')
  const id = await host.launch(`mkdir -p /etc; ln -sf ${host.path('passwd')} /etc/passwd; echo ready; sleep 1000`)
  await host.printed(id, 'ready')
  await assert.rejects(host.exec(id, ['id'], { User: 'intruder' }), /unable to find user intruder/)
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('a container that swaps directories of a volume has no directory of the host mounted in another container', async () => {
  mkdirSync(host.path('outside'))
  writeFileSync(host.path('outside/file'), 'of the host')
  await host.run(`mkdir /v/part; echo of the volume >/v/part/file; ln -s ${host.path('outside')} /v/link`, {
    HostConfig: { Binds: ['shared:/v'] },
  })
  const part = {
    HostConfig: { Mounts: [{ Type: 'volume', Source: 'shared', Target: '/m', VolumeOptions: { Subpath: 'part' } }] },
  }
  assert.equal((await host.run('cat /m/file', part)).output, 'of the volume\n')
  // Calls renameat2(RENAME_EXCHANGE) in an endless loop.
  const swap = `($a, $b) = ("/v/part", "/v/link"); syscall(${process.arch === 'x64' ? 316 : 276}, -100, $a, -100, $b, 2) while 1`
  const attacker = await host.launch(`perl -e '${swap}'`, { HostConfig: { Binds: ['shared:/v', ...HOST_PROGRAMS] } })
  for (let start = 0; start < 8; start += 1) {
    const id = await host.create('cat /m/file', part)
    // The start is refused while the link is in its place.
    const { status } = await host.daemon.call('POST', `/containers/${id}/start`)
    assert.ok([204, 400].includes(status), `${status}`)
    await host.call('POST', `/containers/${id}/wait`)
    assert.doesNotMatch(await host.logs(id), /of the host/)
    await host.call('DELETE', `/containers/${id}?force=1`)
  }
  assert.equal((await host.inspect(attacker)).State.Running, true, 'the attack went on')
  await host.call('DELETE', `/containers/${attacker}?force=1`)
  assert.doesNotMatch(readFileSync('/proc/self/mountinfo', 'utf8'), /volume-parts/)
})

test('docker cp reads and writes no directory of the host that a container has linked to from a volume', async () => {
  mkdirSync(host.path('private'))
  writeFileSync(host.path('private/file'), 'of the host')
  const binds = { HostConfig: { Binds: ['copied:/v'] } }
  await host.run('mkdir /v/part', binds)
  const part = { Type: 'volume', Source: 'copied', Target: '/m', VolumeOptions: { Subpath: 'part' } }
  const id = await host.create('true', { HostConfig: { Mounts: [part] } })
  await host.run(`rmdir /v/part; ln -s ${host.path('private')} /v/part`, binds)
  const read = await host.daemon.call('GET', `/containers/${id}/archive?path=/m/file`)
  assert.equal(read.status, 400, read.text)
  const archive = execFileSync('tar', ['-C', host.path('private'), '-c', 'file', '--transform=s/file/written/'])
  const written = await host.daemon.call('PUT', `/containers/${id}/archive?path=/m`, archive.toString('latin1'))
  assert.equal(written.status, 400, written.text)
  assert.deepEqual(readdirSync(host.path('private')), ['file'])
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('pipes, devices and clients that leave during docker cp leave nothing open or mounted', async () => {
  const id = await host.launch(
    'mkdir /d; mkfifo /d/pipe; mknod /d/null c 1 3; truncate -s 1G /v/big; echo ready; sleep 1000',
    { HostConfig: { Binds: ['large:/v'] } },
  )
  await host.printed(id, 'ready')
  assert.equal(isMounted(id), true)
  const before = openDirectories(host.daemon.pid)
  for (const method of ['GET', 'PUT']) (await transfer(method, id)).destroy()
  await host.call('POST', `/containers/${id}/kill`)
  await host.call('POST', `/containers/${id}/wait`)
  for (const method of ['GET', 'PUT']) (await transfer(method, id)).destroy()
  const long = await transfer('GET', id)
  const { body } = await host.call('GET', `/containers/${id}/archive?path=/d`)
  const listed = execFileSync('tar', ['-t', '-v'], { input: body, encoding: 'utf8' })
  assert.match(listed, /^p.* d\/pipe$/m)
  assert.match(listed, /^c.* d\/null$/m)
  long.destroy()
  await eventually('all to close', async () => !isMounted(id) && openDirectories(host.daemon.pid) <= before, TIMEOUT_MS)
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('docker cp tells where a link leads in the container, never a path of the host', async () => {
  const id = await host.launch('mkdir /v/real; ln -s real /v/link; ln -s gone /v/dangling; echo ready; sleep 1000', {
    HostConfig: { Binds: ['linked:/v'] },
  })
  await host.printed(id, 'ready')
  const target = async (path: string): Promise<string> => {
    const { headers } = await host.call('HEAD', `/containers/${id}/archive?path=${path}`)
    const stat = Buffer.from(String(headers['x-docker-container-path-stat']), 'base64').toString()
    return (JSON.parse(stat) as { linkTarget: string }).linkTarget
  }
  const targets = async (): Promise<readonly string[]> => [await target('/v/link'), await target('/v/dangling')]
  assert.deepEqual(await targets(), ['/v/real', 'gone'])
  await host.call('POST', `/containers/${id}/kill`)
  await host.call('POST', `/containers/${id}/wait`)
  assert.deepEqual(await targets(), ['/v/real', 'gone'])
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('a container with a gigantic /etc/hosts does not keep others from joining its network', async () => {
  const id = await host.launch('echo 10.9.8.7 known >>/etc/hosts; truncate -s 600M /etc/hosts; echo ready; sleep 1000')
  await host.printed(id, 'ready')
  const joined = await host.run('head -c 2000 /etc/hosts | grep -o "10.9.8.7 known"', {
    HostConfig: { NetworkMode: `container:${id}` },
  })
  assert.equal(joined.output, '10.9.8.7 known\n')
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('a container cannot write to any file in the exec root, which is in memory', async () => {
  const { output } = await host.run('cat /proc/self/mountinfo')
  assert.match(output, / \/etc\/hosts rw/)
  assert.deepEqual(
    output.split('\n').filter((line) => line.includes(join(host.daemon.directory, 'exec'))),
    [],
  )
})

test('a container cannot fill a read-only volume by restarting with other files in place of the image’s', async () => {
  const plant = 'test -e /moved || { mv /above /moved && mkdir -p /above/v && touch /above/v/planted; }'
  const id = await host.create(plant, { HostConfig: { Binds: ['readable:/above/v:ro'] } })
  for (let run = 0; run < 2; run += 1) {
    await host.call('POST', `/containers/${id}/start`)
    assert.equal((await host.call('POST', `/containers/${id}/wait`)).json<{ StatusCode: number }>().StatusCode, 0)
  }
  assert.equal((await host.run('ls /v', { HostConfig: { Binds: ['readable:/v'] } })).output, '')
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('docker cp does not unmount what is mounted in a container', async () => {
  writeFileSync(host.path('mounted'), 'mounted')
  const id = await host.launch('exec sleep 1000', { HostConfig: { Binds: [`${host.path('mounted')}:/above/file:ro`] } })
  for (const name of ['above/file', 'above']) {
    const { status, text } = await host.daemon.call(
      'PUT',
      `/containers/${id}/archive?path=/`,
      rawTar({ name, data: 'x' }),
    )
    assert.equal(status, 409, text)
  }
  assert.equal((await host.exec(id, ['cat', '/above/file'])).output, 'mounted')
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('essaimd reads no file of the kernel in place of /etc/passwd', async () => {
  // The name of the first process is a line of accounts, which /proc/kmsg could replace.
  const id = await host.afterPerl('$0 = "proc:x:7:7"; symlink "/proc/1/comm", "/etc/passwd" or die')
  await assert.rejects(host.exec(id, ['id'], { User: 'proc' }), /unable to find user proc/)
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('a container cannot show docker cp and exec false files with chroot', async () => {
  const write = (path: string, id: number): string => `open F, ">${path}"; print F "app:x:${id}:${id}"; close F`
  const id = await host.afterPerl(
    `mkdir "/jail"; mkdir "/jail/etc"; ${write('/etc/passwd', 7)}; ${write('/jail/etc/passwd', 0)}; chroot "/jail" or die`,
  )
  assert.equal((await host.exec(id, ['id', '-u'], { User: 'app' })).output, '7\n')
  assert.match((await host.call('GET', `/containers/${id}/archive?path=/etc/passwd`)).text, /app:x:7:7/)
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('a volume that binds a directory of the same file system leaves no mounts behind', async () => {
  mkdirSync(host.path('bound'))
  const DriverOpts = { type: 'none', o: 'bind', device: host.path('bound') }
  await host.call('POST', '/volumes/create', { Name: 'bound', DriverOpts })
  const mounts = (): number => readFileSync('/proc/self/mountinfo', 'utf8').split('/volumes/bound/_data ').length - 1
  const id = await host.launch('exec sleep 1000', { HostConfig: { Binds: ['bound:/v'] } })
  await host.run('true', { HostConfig: { Binds: ['bound:/v'] } })
  assert.equal(mounts(), 1)
  await host.call('DELETE', `/containers/${id}?force=1`)
  assert.equal(mounts(), 0)
})

/** Starts a copy from or to a container. The caller aborts it. */
async function transfer(method: string, id: string): Promise<ClientRequest> {
  const path = `/containers/${id}/archive?path=/v`
  const headers = method === 'PUT' ? { 'Content-Length': 1 << 20 } : {}
  const call = request({ socketPath: host.daemon.socket, method, path, headers, agent: false })
  const response = once(call, 'response')
  if (method === 'GET') call.end()
  else call.write(Buffer.alloc(1_000, 'x'))
  if (method === 'GET') await response
  else response.catch(() => undefined)
  call.on('error', () => undefined)
  return call
}

/** Returns true if the container's root filesystem is mounted. */
const isMounted = (id: string): boolean => readFileSync('/proc/self/mountinfo', 'utf8').includes(id)

/** Returns the number of directories that a process has open. */
function openDirectories(pid: number): number {
  const directory = `/proc/${pid}/fd`
  return readdirSync(directory).filter((fd) => statSync(join(directory, fd), { throwIfNoEntry: false })?.isDirectory())
    .length
}
