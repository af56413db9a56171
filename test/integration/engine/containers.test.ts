import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually } from '../../kit/cluster.ts'
import { unframe } from '../../kit/unframe.ts'
import { NodeUnderTest } from './node-under-test.ts'

const node = new NodeUnderTest()
before(() => node.up())
after(() => node.down())

const shell = (text: string): { readonly Cmd: readonly string[] } => ({ Cmd: ['sh', '-c', text] })

/** Returns the limits of a container's cgroups: in bytes, microseconds per period, and processes. */
function readLimits(id: string): Readonly<Record<'memory' | 'cpu' | 'pids', number>> {
  const isVersion2 = existsSync('/sys/fs/cgroup/cgroup.controllers')
  const read = (controller: string, fileOfVersion1: string): number => {
    const directory = join('/sys/fs/cgroup', isVersion2 ? '' : controller, node.cgroup, id)
    return Number.parseInt(readFileSync(join(directory, isVersion2 ? `${controller}.max` : fileOfVersion1), 'utf8'))
  }
  return {
    memory: read('memory', 'memory.limit_in_bytes'),
    cpu: read('cpu', 'cpu.cfs_quota_us'),
    pids: read('pids', 'pids.max'),
  }
}

test('a command runs, and its output and exit code are available', async () => {
  const { code, stdout, stderr } = await node.run(shell('echo out; echo err >&2; exit 3'))
  assert.deepEqual([code, stdout, stderr], [3, 'out\n', 'err\n'])
})

test('the process has the requested settings', async () => {
  const { stdout } = await node.run({
    ...shell('hostname; pwd; id; echo $A; grep "^1.2.3.4" /etc/hosts; ulimit -n'),
    Hostname: 'given',
    WorkingDir: '/made/here',
    User: 'web',
    Env: ['A=b'],
    HostConfig: { ExtraHosts: ['extra:1.2.3.4'], Ulimits: [{ Name: 'nofile', Soft: 100, Hard: 200 }] },
  })
  assert.equal(stdout, 'given\n/made/here\nuid=33(web) gid=33(web) groups=33(web),50(log)\nb\n1.2.3.4\textra\n100\n')
})

test('by default, every user in a container can listen on port 80 and ping', async () => {
  const serves = {
    ...shell(
      'cat /proc/sys/net/ipv4/ping_group_range; busybox httpd -p 80 -h /etc && busybox wget -q -O - http://127.0.0.1/hostname',
    ),
    User: 'web',
    Hostname: 'served',
  }
  for (const NetworkMode of ['none', 'bridge'])
    assert.equal((await node.run({ ...serves, HostConfig: { NetworkMode } })).stdout, '0\t2147483647\nserved\n')
  const { stdout, stderr } = await node.run({
    ...serves,
    HostConfig: { Sysctls: { 'net.ipv4.ip_unprivileged_port_start': '1024' } },
  })
  assert.equal(stdout, '0\t2147483647\n')
  assert.match(stderr, /Permission denied/)
})

test('capabilities, seccomp and privileges are those requested', async () => {
  const status = shell('grep -E "CapEff|Seccomp:|NoNew" /proc/self/status')
  assert.match((await node.run(status)).stdout, /CapEff:\t00000000a80425fb\nNoNewPrivs:\t0\nSeccomp:\t2/)
  const tight = { CapDrop: ['ALL'], CapAdd: ['NET_RAW'], SecurityOpt: ['no-new-privileges', 'seccomp=unconfined'] }
  assert.match(
    (await node.run({ ...status, HostConfig: tight })).stdout,
    /CapEff:\t0000000000002000\nNoNewPrivs:\t1\nSeccomp:\t0/,
  )
})

test('the default seccomp filter applies to every container, regardless of earlier ones', async () => {
  const newUsers = shell('unshare -U true && echo made')
  // Dropping a capability gives a new profile, whose filter is not cached yet.
  const own = { ...newUsers, HostConfig: { CapDrop: ['SYS_CHROOT'] } }
  const allowAll = Buffer.from([6, 0, 0, 0, 0, 0, 0xff, 0x7f]).toString('base64')
  const theirs = { ...own, HostConfig: { ...own.HostConfig, Annotations: { 'run.oci.seccomp_bpf_data': allowAll } } }
  assert.equal((await node.run(theirs)).stdout, 'made\n', 'a filter that its user brings along')
  for (let run = 0; run < 3; run += 1) {
    const { stdout, stderr } = await node.run(own)
    assert.equal(stdout, '')
    assert.match(stderr, /Operation not permitted/)
  }
  assert.equal((await node.run({ ...newUsers, HostConfig: { SecurityOpt: ['seccomp=unconfined'] } })).stdout, 'made\n')
  const id = await node.create({ Cmd: ['sleep', '1000'], HostConfig: own.HostConfig })
  await node.startContainer(id)
  assert.match(
    (await node.exec(id, ['sh', '-c', 'unshare -U true && echo made'])).stderr,
    /Operation not permitted/,
    'a command within',
  )
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test('a reference to a missing container is a bad request, so that clients do not pull the image', async () => {
  for (const hostConfig of [
    { NetworkMode: 'container:nope' },
    { PidMode: 'container:nope' },
    { IpcMode: 'container:nope' },
    { VolumesFrom: ['nope:ro'] },
  ]) {
    const { status, body } = await node.call('POST', '/containers/create', {
      Image: 'busybox',
      Cmd: ['true'],
      HostConfig: hostConfig,
    })
    assert.deepEqual(
      [status, body.toString().trim()],
      [400, '{"message":"No such container: nope"}'],
      JSON.stringify(hostConfig),
    )
  }
})

test('a container that shares a network namespace shares the host name, and one with network none cannot get another network', async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'], HostConfig: { NetworkMode: 'none' } })
  await node.startContainer(id)
  const name = id.slice(0, 12)
  const { stdout } = await node.run({
    ...shell('hostname; echo $HOSTNAME; cat /etc/hostname'),
    HostConfig: { NetworkMode: `container:${id}` },
  })
  assert.equal(stdout, `${name}\n${name}\n${name}\n`)
  const { status, body } = await node.call('POST', '/networks/bridge/connect', { Container: id })
  assert.equal(status, 409)
  assert.match(body.toString(), /one of the networks in private \(none\) mode/)
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test('a container shares the namespaces of the container that it has named, also after a rename', async () => {
  const owner = await node.create({ Cmd: ['sleep', '1000'], HostConfig: { IpcMode: 'shareable' } })
  await node.startContainer(owner)
  await node.call('POST', `/containers/${owner}/rename?name=first`)
  const mode = 'container:first'
  const guest = await node.create({
    Cmd: ['sleep', '1000'],
    HostConfig: { NetworkMode: mode, PidMode: mode, IpcMode: mode },
  })
  assert.equal((await node.call('POST', '/containers/first/rename?name=second')).status, 204)
  assert.equal((await node.call('POST', `/containers/${guest}/start`)).status, 204)
  for (const id of [guest, owner]) await node.call('DELETE', `/containers/${id}?force=1`)
})

test('only a container with NET_ADMIN can open a /dev/net/tun that it has created', async () => {
  const open = shell(
    'busybox mkdir -p /dev/net && busybox mknod /dev/net/tun c 10 200 && echo created && echo opened 3<>/dev/net/tun',
  )
  assert.equal((await node.run({ ...open, HostConfig: { CapAdd: ['NET_ADMIN'] } })).stdout, 'created\nopened\n')
  assert.equal((await node.run(open)).stdout, 'created\n')
})

test('a read-only root filesystem refuses writes, a tmpfs in it takes them', async () => {
  const { stdout, stderr } = await node.run({
    ...shell('touch /x; touch /t/x && echo written'),
    HostConfig: { ReadonlyRootfs: true, Tmpfs: { '/t': 'size=1m' } },
  })
  assert.match(stderr, /Read-only file system/)
  assert.equal(stdout, 'written\n')
})

test('every user can write to a tmpfs on /dev/shm, unless it has another mode', async () => {
  for (const [HostConfig, mode] of [
    [{ Tmpfs: { '/dev/shm': 'size=128m' } }, '1777'],
    [{ Mounts: [{ Type: 'tmpfs', Target: '/dev/shm/', TmpfsOptions: { SizeBytes: 1 << 27 } }] }, '1777'],
    [{ Tmpfs: { '/dev/shm': 'mode=750' } }, '750'],
  ] as const) {
    const { stdout } = await node.run({ ...shell('busybox stat -c %a /dev/shm'), HostConfig })
    assert.equal(stdout, `${mode}\n`, JSON.stringify(HostConfig))
  }
})

test('limits are written to the cgroups, and update changes them', async () => {
  const id = await node.create({
    Cmd: ['sleep', '1000'],
    HostConfig: { Memory: 64 << 20, NanoCpus: 500_000_000, PidsLimit: 20 },
  })
  await node.startContainer(id)
  assert.deepEqual(readLimits(id), { memory: 64 << 20, cpu: 50_000, pids: 20 })
  const changes = { Memory: 128 << 20, MemorySwap: -1, PidsLimit: 30 }
  assert.equal((await node.call('POST', `/containers/${id}/update`, changes)).status, 200)
  assert.deepEqual(readLimits(id), { memory: 128 << 20, cpu: 50_000, pids: 30 })
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test('create and update refuse more CPUs than the machine has', async () => {
  const id = await node.create({ Cmd: ['true'] })
  for (const [limits, words] of [
    [{ NanoCpus: 100_000e9 }, /range of CPUs is from 0.01 to/],
    [{ CpusetCpus: '100000' }, /Requested CPUs are not available - requested 100000, available: 0/],
  ] as const) {
    const created = await node.call('POST', '/containers/create', {
      Image: 'busybox',
      Cmd: ['true'],
      HostConfig: { NetworkMode: 'none', ...limits },
    })
    const updated = await node.call('POST', `/containers/${id}/update`, limits)
    for (const { status, body } of [created, updated]) {
      assert.equal(status, 400)
      assert.match(body.toString(), words)
    }
  }
})

test('a container that exceeds its memory limit is reported as OOM-killed', async () => {
  const { id, code } = await node.run({
    Cmd: ['tail', '/dev/zero'],
    HostConfig: { Memory: 12 << 20, MemorySwap: 12 << 20 },
  })
  assert.equal(code, 137)
  assert.equal((await node.inspect(id)).State.OOMKilled, true)
})

test('commands that cannot run fail with the messages that clients map to 126 and 127', async () => {
  for (const [command, words] of [
    ['nosuch', /exec: "nosuch": executable file not found in \$PATH/],
    ['/etc/passwd', /exec: "\/etc\/passwd": permission denied/],
  ] as const) {
    const id = await node.create({ Cmd: [command] })
    const reply = await node.call('POST', `/containers/${id}/start`)
    assert.equal(reply.status, 400)
    assert.match(reply.json<{ message: string }>().message, words)
  }
})

test('exec runs beside the first process, with its own exit code', async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'] })
  await node.startContainer(id)
  assert.deepEqual(await node.exec(id, ['sh', '-c', 'echo a; echo b >&2; exit 7']), {
    code: 7,
    stdout: 'a\n',
    stderr: 'b\n',
  })
  const missing = await node.exec(id, ['nosuch'])
  assert.equal(missing.code, 127)
  assert.match(missing.stdout, /executable file not found/)
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test('an exec has the added groups of its container, whatever its user is', async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'], HostConfig: { GroupAdd: ['999'] } })
  await node.startContainer(id)
  for (const [user, groups] of [
    ['', '0 999'],
    ['1000', '0 999'],
    ['web', '33 50 999'],
    ['web:5', '5 999'],
  ])
    assert.equal((await node.exec(id, ['id', '-G'], user)).stdout, `${groups}\n`, user)
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test('many running execs do not displace one that waits for its start', async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'] })
  await node.startContainer(id)
  const create = async (): Promise<string> =>
    (await node.call('POST', `/containers/${id}/exec`, { Cmd: ['sleep', '1000'] })).json<{ Id: string }>().Id
  const start = async (exec: string): Promise<number> =>
    (await node.call('POST', `/exec/${exec}/start`, { Detach: true })).status
  for (let count = 0; count < 64; count += 1) assert.equal(await start(await create()), 200)
  const waiting = await create()
  await create()
  assert.equal(await start(waiting), 200)
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test("an exec's terminal may be resized before it is there", async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'] })
  await node.startContainer(id)
  const { Id: exec } = (
    await node.call('POST', `/containers/${id}/exec`, { Cmd: ['sleep', '1000'], Tty: true, AttachStdout: true })
  ).json<{ Id: string }>()
  const resized = node.call('POST', `/exec/${exec}/resize?h=33&w=91`)
  await node.call('POST', `/exec/${exec}/start`, { Detach: true, Tty: true })
  assert.equal((await resized).status, 200)
  await node.call('DELETE', `/containers/${id}?force=1`)
})

/**
 * Attaches, starts the container and writes its input. With `early`, the input ends before the start. @returns the
 * output
 */
async function typedInto(id: string, bytes: Buffer, early: boolean): Promise<string> {
  const response = await new Promise<Buffer>((resolve, reject) => {
    const socket = connect({ path: node.socket, allowHalfOpen: true })
    const chunks: Buffer[] = []
    socket.write(
      `POST /v1.50/containers/${id}/attach?stream=1&stdin=1&stdout=1&stderr=1 HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n`,
    )
    socket.once('data', (head: Buffer) => {
      assert.match(head.toString('latin1'), /^HTTP\/1\.1 101 UPGRADED\r\n/)
      socket.on('data', (chunk: Buffer) => chunks.push(chunk))
      if (early) socket.end(bytes)
      node.startContainer(id).then(() => early || socket.end(bytes), reject)
    })
    socket.on('end', () => {
      socket.destroy()
      resolve(Buffer.concat(chunks))
    })
    socket.on('error', reject)
  })
  return unframe(response).stdout
}

test('an attached container gets all input and returns all output', async () => {
  const id = await node.create({ Cmd: ['cat'], OpenStdin: true, StdinOnce: true, AttachStdin: true })
  const bytes = Buffer.alloc(300_000, 'abcdefghij\n')
  assert.equal(await typedInto(id, bytes, false), bytes.toString())
  assert.equal(await node.wait(id), 0)
})

test('input of any size written before a start reaches that run, also after a restart', async () => {
  const id = await node.create({ Cmd: ['cat'], OpenStdin: true, StdinOnce: true, AttachStdin: true })
  for (const [round, size] of [10, 20, 3_000_000, 10].entries()) {
    const bytes = Buffer.alloc(size, `${round}bcdefghi\n`)
    assert.equal(await typedInto(id, bytes, true), bytes.toString(), `run ${round}`)
    assert.equal(await node.wait(id), 0)
  }
})

test('a container gets a terminal of the requested size', async () => {
  const { id } = await node.run({ Cmd: ['tty'], Tty: true, HostConfig: { ConsoleSize: [30, 100] } })
  assert.equal((await node.call('GET', `/containers/${id}/logs?stdout=1`)).body.toString(), '/dev/pts/0\r\n')
})

test('stop sends the stop signal and then kills', async () => {
  const polite = await node.create({
    ...shell('trap "exit 5" USR1; echo set; while :; do sleep 0.05; done'),
    StopSignal: 'USR1',
  })
  await node.startContainer(polite)
  for await (const _ of follow(polite)) break
  assert.equal((await node.call('POST', `/containers/${polite}/stop`)).status, 204)
  assert.equal((await node.inspect(polite)).State.ExitCode, 5)
  const deaf = await node.create({ Cmd: ['sleep', '1000'], StopTimeout: 0 })
  await node.startContainer(deaf)
  await node.call('POST', `/containers/${deaf}/stop`)
  assert.equal((await node.inspect(deaf)).State.ExitCode, 137)
  assert.equal((await node.call('POST', `/containers/${deaf}/stop`)).status, 304)
})

async function* follow(id: string): AsyncGenerator<string> {
  const socket = connect({ path: node.socket })
  socket.write(`GET /v1.50/containers/${id}/logs?stdout=1&follow=1 HTTP/1.1\r\nHost: x\r\n\r\n`)
  let head = true
  for await (const chunk of socket as AsyncIterable<Buffer>) {
    // The headers and the first entry may arrive together.
    if (head && !chunk.toString('latin1').includes('set')) continue
    head = false
    yield chunk.toString()
  }
}

test('a paused container does not run until it is unpaused', async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'] })
  await node.startContainer(id)
  await node.call('POST', `/containers/${id}/pause`)
  assert.equal((await node.inspect(id)).State.Status, 'paused')
  assert.equal((await node.call('POST', `/containers/${id}/exec`, { Cmd: ['true'] })).status, 409)
  await node.call('POST', `/containers/${id}/unpause`)
  assert.equal((await node.exec(id, ['true'])).code, 0)
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test('a container can be paused while it starts programs with vfork', async () => {
  const id = await node.create(shell('for _ in 1 2 3; do busybox yes | busybox xargs -n 1 /bin/sh -c : & done; wait'))
  await node.startContainer(id)
  // With cgroup version 1, a few percent of the freezes miss a parent at first.
  for (let round = 0; round < 100; round += 1)
    for (const action of ['pause', 'unpause'])
      assert.equal((await node.call('POST', `/containers/${id}/${action}`)).status, 204, `${action} ${round}`)
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test('a freeze that outlasts the timeout of a health check leaves the container healthy', async () => {
  const Healthcheck = { Test: ['CMD', 'sleep', '0.3'], Interval: 1e6, Timeout: 4e9, Retries: 1 }
  const id = await node.create({ Cmd: ['sleep', '1000'], Healthcheck })
  await node.startContainer(id)
  const probes = async () => (await node.inspect(id)).State.Health?.Log ?? []
  await eventually('a probe to run', async () => (await probes()).length > 0 && (await node.inspect(id)).ExecIDs)
  await node.call('POST', `/freeze/${id}?ms=4200`)
  assert.equal((await node.exec(id, ['true'])).code, 0, 'an exec waits for the end of the freeze')
  const last = (await probes()).at(-1)?.End
  await eventually('the next probe', async () => (await probes()).at(-1)?.End !== last)
  assert.deepEqual(new Set((await probes()).map(({ ExitCode }) => ExitCode)), new Set([0]))
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test('an exec succeeds although a freeze begins while it starts', async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'] })
  await node.startContainer(id)
  // Each round freezes a little later, so that some freezes fall between the request and the start of the command.
  for (let round = 0; round < 20; round += 1) {
    const exec = node.exec(id, ['true'])
    for (let call = 0; call < round; call += 1) await node.call('GET', '/_ping')
    assert.equal((await node.call('POST', `/freeze/${id}?ms=50`)).status, 204)
    assert.equal((await exec).code, 0, `round ${round}`)
  }
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test('the next engine ends a freeze that a killed one has left, but not a pause', async () => {
  const ids = [await node.create({ Cmd: ['sleep', '1000'] }), await node.create({ Cmd: ['sleep', '1000'] })]
  const [frozen = '', paused = ''] = ids
  for (const id of ids) await node.startContainer(id)
  await node.call('POST', `/containers/${paused}/pause`)
  for (const id of ids) await node.call('POST', `/freeze/${id}?ms=600000`)
  await node.end('SIGKILL')
  await node.start()
  assert.equal((await node.exec(frozen, ['true'])).code, 0)
  assert.equal((await node.inspect(paused)).State.Status, 'paused')
  for (const id of ids) await node.call('DELETE', `/containers/${id}?force=1`)
})

test('a freeze ends at its limit, and also while the engine is stopped or dead', async () => {
  const id = await node.create({ Cmd: ['sh', '-c', 'while sleep 0.05; do echo >>/ticks; done'] })
  await node.startContainer(id)
  const root = `/proc/${(await node.inspect(id)).State.Pid}/root`
  const countTicks = (): number => statSync(`${root}/ticks`, { throwIfNoEntry: false })?.size ?? 0
  const faults = { none: () => undefined, stopped: () => node.signal('SIGSTOP'), dead: () => node.end('SIGKILL') }
  for (const [name, fault] of Object.entries(faults)) {
    await node.call('POST', `/freeze/${id}?ms=600000&limitMs=${name === 'dead' ? 600_000 : 1_000}`)
    const frozenAt = countTicks()
    await fault()
    await eventually(`the container to resume (fault: ${name})`, async () => countTicks() > frozenAt)
    node.signal('SIGCONT')
  }
  await node.start()
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test('names are unique, and a running container is not removed without force', async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'] }, 'taken')
  const again = await node.call('POST', '/containers/create?name=taken', { Image: 'busybox', Cmd: ['true'] })
  assert.equal(again.status, 409)
  assert.match(
    again.json<{ message: string }>().message,
    new RegExp(`The container name "/taken" is already in use by container "${id}"`),
  )
  await node.startContainer(id)
  const refused = await node.call('DELETE', '/containers/taken')
  assert.equal(refused.status, 409)
  assert.match(refused.json<{ message: string }>().message, /stop the container before removing or force remove/)
  assert.equal((await node.call('DELETE', `/containers/${id.slice(0, 12)}?force=1`)).status, 204)
  assert.equal((await node.call('GET', '/containers/taken/json')).status, 404)
})

test('files are copied in and out, and links resolve inside the container', async () => {
  const id = await node.create(shell('mkdir /box; ln -s /etc /box/out; sleep 1000'))
  await node.startContainer(id)
  await node.exec(id, ['sh', '-c', 'until [ -e /box/out ]; do :; done'])
  const tree = join(node.directory, 'in')
  mkdirSync(join(tree, 'out'), { recursive: true })
  writeFileSync(join(tree, 'plain'), 'text')
  writeFileSync(join(tree, 'out/essaim-escape'), 'x')
  const archive = execFileSync('tar', ['-C', tree, '-c', 'plain', 'out/essaim-escape'])
  assert.equal(
    (await node.call('PUT', `/containers/${id}/archive?path=/box`, archive, 'application/x-tar')).status,
    200,
  )
  assert.equal(existsSync('/etc/essaim-escape'), false)
  const got = await node.call('GET', `/containers/${id}/archive?path=/box/plain`)
  assert.equal(execFileSync('tar', ['-xO'], { input: got.body }).toString(), 'text')
  const outside = await node.call('GET', `/containers/${id}/archive?path=/proc/1/root/../../../nosuch`)
  assert.equal(outside.status, 404)
  await node.call('DELETE', `/containers/${id}?force=1`)
})

test("cp -a gives files to the container's user, also while the container is stopped", async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'], User: 'web:log', Volumes: { '/data': {} } })
  writeFileSync(join(node.directory, 'owned'), '')
  const archive = execFileSync('tar', ['-C', node.directory, '--owner=:7', '--group=:7', '-c', 'owned'])
  const copyTo = async (path: string): Promise<void> => {
    const url = `/containers/${id}/archive?path=${path}&copyUIDGID=1`
    assert.equal((await node.call('PUT', url, archive, 'application/x-tar')).status, 200)
  }
  await copyTo('/tmp')
  await copyTo('/data')
  await node.startContainer(id)
  await copyTo('/etc')
  const { stdout } = await node.exec(id, ['busybox', 'stat', '-c', '%u:%g', '/tmp/owned', '/data/owned', '/etc/owned'])
  await node.call('DELETE', `/containers/${id}?force=1&v=1`)
  assert.equal(stdout, '33:50\n33:50\n33:50\n')
})

test(
  'runc runs containers as well',
  { skip: existsSync('/usr/sbin/runc') ? false : 'runc is not installed' },
  async () => {
    const { code, stdout } = await node.run({ ...shell('echo runc'), HostConfig: { Runtime: 'runc' } })
    assert.deepEqual([code, stdout], [0, 'runc\n'])
  },
)

test('a failing container is restarted as often as its policy says', async () => {
  const id = await node.create({
    Cmd: ['false'],
    HostConfig: { RestartPolicy: { Name: 'on-failure', MaximumRetryCount: 2 } },
  })
  await node.startContainer(id)
  await node.wait(id)
  for (
    let state = await node.inspect(id);
    state.RestartCount < 2 || state.State.Status !== 'exited';
    state = await node.inspect(id)
  )
    await node.wait(id)
  assert.equal((await node.inspect(id)).State.ExitCode, 1)
})

test('containers survive SIGKILL of the engine, and the next engine adopts them', async () => {
  const living = await node.create({ ...shell('echo before; sleep 1000') })
  const ending = await node.create({ ...shell('until [ -e /tmp/go ]; do sleep 0.05; done; exit 9') })
  const waiting = await node.create({ Cmd: ['true'] })
  await node.startContainer(living)
  await node.startContainer(ending)
  const pid = (await node.inspect(living)).State.Pid
  const endingPid = (await node.inspect(ending)).State.Pid
  await node.end('SIGKILL')
  writeFileSync(`/proc/${endingPid}/root/tmp/go`, '')
  while (existsSync(`/proc/${endingPid}`)) await new Promise<void>((resolve) => setImmediate(resolve))
  await node.start()
  assert.equal((await node.inspect(living)).State.Pid, pid)
  assert.deepEqual(await node.exec(living, ['echo', 'after']), { code: 0, stdout: 'after\n', stderr: '' })
  assert.equal((await node.output(living)).stdout, 'before\n')
  assert.equal(await node.wait(ending), 9)
  assert.equal((await node.inspect(waiting)).State.Status, 'created')
  await node.call('POST', `/containers/${living}/kill`)
  assert.equal(await node.wait(living), 137)
})

test('SIGKILL during starts leaves no half-created containers', async () => {
  await node.removeAll()
  const ids = await Promise.all(Array.from({ length: 6 }, () => node.create({ Cmd: ['sleep', '1000'] })))
  const starts = ids.map((id) => node.startContainer(id).catch(() => undefined))
  await Promise.race(starts)
  await node.end('SIGKILL')
  await Promise.all(starts)
  await node.start()
  for (const id of ids) assert.ok(['created', 'running'].includes((await node.inspect(id)).State.Status))
  for (const id of ids) {
    const { State } = await node.inspect(id)
    if (State.Running) assert.equal((await node.exec(id, ['true'])).code, 0)
    else await node.startContainer(id)
  }
})

test('when everything is removed nothing is left', async () => {
  await node.removeAll()
  assert.deepEqual(node.remains(), [])
  assert.deepEqual(readdirSync(join(node.directory, 'exec/containers')), [])
  await eventually('the monitors to be buried', async () => node.zombies().length === 0)
})

test('links are inspected in the form from which programs recreate containers', async () => {
  const bridge = { NetworkMode: 'bridge' }
  const database = await node.create({ Cmd: ['sleep', '1000'], HostConfig: bridge }, 'db')
  await node.startContainer(database)
  const web = await node.create({ Cmd: ['true'], HostConfig: { ...bridge, Links: ['db:cache'] } }, 'web')
  const { Links } = (await node.inspect(web)).HostConfig
  assert.deepEqual(Links, ['/db:/web/cache'])
  const again = await node.create({ Cmd: ['true'], HostConfig: { ...bridge, Links } }, 'again')
  assert.deepEqual((await node.inspect(again)).HostConfig.Links, ['/db:/again/cache'])
})
