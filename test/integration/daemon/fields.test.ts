/** Checks the effect of request fields in the kernel and inside containers. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { request as httpRequest } from 'node:http'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { unframe } from '../../kit/unframe.ts'
import { Machine, type Reply } from '../../kit/daemon-under-test.ts'

const machine = new Machine('f')
const daemon = machine.daemon()

before(async () => {
  await daemon.start()
  const tree = join(machine.directory, 'tree')
  for (const directory of ['bin', 'etc', 'tmp', 'proc']) mkdirSync(join(tree, directory), { recursive: true })
  cpSync('/bin/busybox', join(tree, 'bin/busybox'))
  for (const name of ['sh', 'sleep', 'cat', 'id', 'env', 'pwd', 'grep', 'stty', 'ip', 'true', 'mount', 'touch', 'ls'])
    symlinkSync('busybox', join(tree, 'bin', name))
  writeFileSync(join(tree, 'etc/passwd'), 'root:x:0:0::/:/bin/sh\nweb:x:33:33::/:/bin/sh\n')
  writeFileSync(join(tree, 'etc/group'), 'root:x:0:\nweb:x:33:\n')
  const archive = join(machine.directory, 'tree.tar')
  execFileSync('tar', ['-C', tree, '-cf', archive, '.'])
  execFileSync('curl', [
    '--silent',
    '--fail',
    '--unix-socket',
    daemon.socket,
    '-X',
    'POST',
    '-H',
    'Content-Type: application/x-tar',
    '--data-binary',
    `@${archive}`,
    'http://engine/images/create?fromSrc=-&repo=box&tag=1',
  ])
})
after(() => machine.remove())

async function made(method: string, path: string, body?: unknown): Promise<Reply> {
  const reply = await daemon.call(method, path, body)
  assert.ok(reply.status < 300, `${method} ${path}: ${reply.status} ${reply.text}`)
  return reply
}

async function sleeper(config: object = {}): Promise<string> {
  const { Id } = (
    await made('POST', '/containers/create', { Image: 'box:1', Cmd: ['sleep', '1000'], ...config })
  ).json<{ Id: string }>()
  await made('POST', `/containers/${Id}/start`)
  return Id
}

/** Runs a command in a container, and returns the output of each stream. */
async function exec(
  id: string,
  request: object,
  start: object = {},
): Promise<{ readonly stdout: string; readonly stderr: string; readonly id: string }> {
  const { Id } = (
    await made('POST', `/containers/${id}/exec`, { AttachStdout: true, AttachStderr: true, ...request })
  ).json<{ Id: string }>()
  const tty = 'Tty' in request
  const raw = await new Promise<Buffer>((resolve, reject) => {
    const call = httpRequest(
      {
        socketPath: daemon.socket,
        method: 'POST',
        path: `/exec/${Id}/start`,
        headers: { 'Content-Type': 'application/json' },
      },
      (response) => {
        const chunks: Buffer[] = []
        response.on('data', (chunk: Buffer) => chunks.push(chunk)).on('end', () => resolve(Buffer.concat(chunks)))
      },
    )
    call.on('error', reject)
    call.end(JSON.stringify({ Tty: tty, ...start }))
  })
  return { ...(tty ? { stdout: raw.toString(), stderr: '' } : unframe(raw)), id: Id }
}

test('networks have the requested settings', async () => {
  const network = (
    await made('POST', '/networks/create', {
      Name: 'front',
      Driver: 'bridge',
      Internal: true,
      Attachable: true,
      Labels: { tier: 'one' },
      Options: { 'com.docker.network.bridge.name': 'essaimfront', 'com.docker.network.driver.mtu': '1400' },
      IPAM: {
        Driver: 'default',
        Config: [
          {
            Subnet: '10.77.0.0/16',
            IPRange: '10.77.5.0/24',
            Gateway: '10.77.0.9',
            AuxiliaryAddresses: { printer: '10.77.5.1' },
          },
        ],
      },
    })
  ).json<{ Id: string }>()
  const id = await sleeper({ HostConfig: { NetworkMode: 'front' } })
  assert.match(machine.run('ip', '-o', 'address', 'show', 'essaimfront'), /inet 10\.77\.0\.9\/16/)
  assert.match(machine.run('ip', '-o', 'link', 'show', 'essaimfront'), /mtu 1400/)
  const seen = await exec(id, { Cmd: ['ip', 'addr', 'show', 'eth0'] })
  // The first address of the range that is not reserved.
  assert.match(seen.stdout, /inet 10\.77\.5\.[2-9]\d*\/16/)
  assert.match(seen.stdout, /mtu 1400/)
  assert.doesNotMatch((await exec(id, { Cmd: ['ip', 'route'] })).stdout, /default/)
  const shown = (await made('GET', `/networks/${network.Id}`)).json<Record<string, unknown>>()
  assert.deepEqual([shown['Internal'], shown['Attachable'], shown['Labels']], [true, true, { tier: 'one' }])
  for (const [body, status] of [
    [{ Name: 'front' }, 409],
    [{ Name: 'x', EnableIPv4: false }, 400],
    [{ Name: 'x', ConfigFrom: { Network: 'nosuch' } }, 404],
    [{ Name: 'x', IPAM: { Driver: 'foreign' } }, 404],
    [{ Name: 'x', Driver: 'overlay', Attachable: true }, 503],
    [{ Name: 7 }, 400],
  ] as const) {
    assert.equal((await daemon.call('POST', '/networks/create', body)).status, status, JSON.stringify(body))
  }
})

test('connect gives the address, the names and the MAC address that were requested, and disconnect takes them away', async () => {
  const id = await sleeper()
  await made('POST', '/networks/create', { Name: 'back', IPAM: { Config: [{ Subnet: '10.78.0.0/24' }] } })
  await made('POST', '/networks/back/connect', {
    Container: id,
    EndpointConfig: { IPAMConfig: { IPv4Address: '10.78.0.77' }, Aliases: ['db'], MacAddress: '02:42:0a:4e:00:99' },
  })
  const { stdout } = await exec(id, { Cmd: ['ip', 'addr'] })
  assert.match(stdout, /02:42:0a:4e:00:99/)
  assert.match(stdout, /inet 10\.78\.0\.77\/24/)
  const shown = (await made('GET', `/containers/${id}/json`)).json<{
    NetworkSettings: { Networks: Record<string, { Aliases: string[]; IPAddress: string }> }
  }>()
  assert.ok(shown.NetworkSettings.Networks['back']?.Aliases.includes('db'))
  await made('POST', '/networks/back/disconnect', { Container: id, Force: true })
  assert.doesNotMatch((await exec(id, { Cmd: ['ip', 'addr'] })).stdout, /10\.78\.0\.77/)
})

test('volumes are mounted with the options they were made with', async () => {
  await made('POST', '/volumes/create', {
    Name: 'small',
    Driver: 'local',
    DriverOpts: { type: 'tmpfs', device: 'tmpfs', o: 'size=1m' },
    Labels: { kept: 'yes' },
  })
  const id = await sleeper({ HostConfig: { Binds: ['small:/data'] } })
  assert.match((await exec(id, { Cmd: ['mount'] })).stdout, /tmpfs on \/data type tmpfs \([^)]*size=1024k/)
  assert.deepEqual((await made('GET', '/volumes/small')).json<{ Labels: unknown }>().Labels, { kept: 'yes' })
  assert.match((await made('POST', '/volumes/create')).json<{ Name: string }>().Name, /^[0-9a-f]{64}$/)
  assert.equal((await daemon.call('POST', '/volumes/create', { Name: 'x', Driver: 'nope' })).status >= 400, true)
  assert.equal(
    (await daemon.call('POST', '/volumes/create', { Name: 'x', ClusterVolumeSpec: { Group: 'g' } })).status,
    400,
  )
})

test('exec runs with the environment, the user, the directory, the privileges and the terminal that were requested', async () => {
  const id = await sleeper({ Env: ['A=container'] })
  const run = async (request: object, start?: object): Promise<string> => (await exec(id, request, start)).stdout
  assert.equal(await run({ Cmd: ['sh', '-c', 'echo $A $B'], Env: ['B=exec'] }), 'container exec\n')
  assert.equal(await run({ Cmd: ['pwd'], WorkingDir: '/tmp' }), '/tmp\n')
  assert.match(await run({ Cmd: ['id'], User: 'web' }), /^uid=33\(web\)/)
  assert.match(await run({ Cmd: ['grep', 'CapEff', '/proc/self/status'] }), /00000000a80425fb/)
  assert.doesNotMatch(await run({ Cmd: ['grep', 'CapEff', '/proc/self/status'], Privileged: true }), /00000000a80425fb/)
  assert.equal((await exec(id, { Cmd: ['sh', '-c', 'echo no; echo yes >&2'], AttachStdout: false })).stderr, 'yes\n')
  // crun sets the terminal's size while the command starts. Without a size, busybox's stty fails with exit code 0.
  assert.match(
    await run(
      {
        Cmd: ['sh', '-c', 'until stty size 2>/dev/null | grep 3; do sleep 0.01; done'],
        Tty: true,
        ConsoleSize: [33, 99],
      },
      { Tty: true, ConsoleSize: [33, 99] },
    ),
    /33 99/,
  )
  const { Id } = (await made('POST', `/containers/${id}/exec`, { Cmd: ['touch', '/tmp/detached'] })).json<{
    Id: string
  }>()
  await made('POST', `/exec/${Id}/start`, { Detach: true })
  assert.equal((await daemon.call('POST', `/containers/${id}/exec`, { Cmd: [] })).status, 400)
  assert.equal((await daemon.call('POST', `/containers/${id}/exec`, { Cmd: ['x'], DetachKeys: 'ctrl-?' })).status, 400)
})

for (const action of ['kill', 'pause'])
  test(`an exec has a failing exit code after a ${action} between its creation and its start`, async () => {
    const id = await sleeper()
    const { Id } = (await made('POST', `/containers/${id}/exec`, { Cmd: ['true'] })).json<{ Id: string }>()
    await made('POST', `/containers/${id}/${action}`)
    await made('POST', `/exec/${Id}/start`, { Detach: false })
    const { ExitCode } = (await made('GET', `/exec/${Id}/json`)).json<{ ExitCode: number | null }>()
    await made('DELETE', `/containers/${id}?force=1`)
    assert.equal(ExitCode, 126)
  })
