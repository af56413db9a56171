import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { NodeUnderTest } from './node-under-test.ts'

const node = new NodeUnderTest()
before(() => node.up())
after(() => node.down())

const SECRET = `secret-${process.pid}-of-the-test`

test('secrets are files in memory with their mode and owner, never on the disk, and gone after the stop', async () => {
  const request = { Image: 'busybox', Cmd: ['sleep', '1000'], HostConfig: { NetworkMode: 'none' } }
  const files = [
    { target: '/run/secrets/key', text: SECRET, uid: 33, gid: 50, mode: 0o440 },
    { target: '/etc/app/config', text: 'open', uid: 0, gid: 0, mode: 0o666 },
  ]
  const created = await node.call('POST', '/tasks', { request, files })
  assert.equal(created.status, 201, created.body.toString())
  const id = created.json<{ Id: string }>().Id
  await node.startContainer(id)
  assert.equal(
    (await node.exec(id, ['busybox', 'stat', '-c', '%a %u %g', '/run/secrets/key', '/etc/app/config'])).stdout,
    '440 33 50\n666 0 0\n',
  )
  assert.equal((await node.exec(id, ['cat', '/run/secrets/key'])).stdout, SECRET)
  assert.notEqual((await node.exec(id, ['sh', '-c', 'echo x > /etc/app/config'])).code, 0)
  const mountOf = (): string | undefined =>
    readFileSync('/proc/self/mountinfo', 'utf8')
      .split('\n')
      .find((line) => line.includes(`${node.directory}/exec/containers/${id}/memory `))
  const mounted = mountOf() ?? ''
  assert.ok(/ - ramfs /.test(mounted) || (/ - tmpfs /.test(mounted) && /noswap/.test(mounted)), mounted)
  // -x keeps the search on this file system.
  assert.deepEqual(filesWith(SECRET), [])
  await node.call('POST', `/containers/${id}/stop?t=0`)
  assert.equal(mountOf(), undefined)
  assert.equal(existsSync(join(node.directory, 'exec/containers', id)), false)
  assert.deepEqual(filesWith(SECRET), [])
})

function filesWith(text: string): readonly string[] {
  const files = execFileSync('find', [node.directory, '-xdev', '-type', 'f', '-size', '-4096k'], {
    encoding: 'utf8',
  }).split('\n')
  return files.filter((file) => file !== '' && readFileSync(file).includes(text))
}

test('a read-only bind is read-only all the way down, unless only the top is requested', async () => {
  const top = join(node.directory, 'top')
  mkdirSync(join(top, 'below'), { recursive: true })
  execFileSync('mount', ['-t', 'tmpfs', 'essaim-test', join(top, 'below')])
  try {
    const write = { Cmd: ['sh', '-c', 'touch /b/x; touch /b/below/x'] }
    const bind = (BindOptions: object): object => ({
      ...write,
      HostConfig: { Mounts: [{ Type: 'bind', Source: top, Target: '/b', ReadOnly: true, BindOptions }] },
    })
    assert.equal((await node.run(bind({}))).stderr.match(/Read-only file system/g)?.length, 2)
    assert.equal(
      (await node.run(bind({ ReadOnlyForceRecursive: true }))).stderr.match(/Read-only file system/g)?.length,
      2,
    )
    assert.equal(existsSync(join(top, 'below/x')), false)
    assert.equal(
      (await node.run(bind({ ReadOnlyNonRecursive: true }))).stderr.match(/Read-only file system/g)?.length,
      1,
    )
    assert.equal(existsSync(join(top, 'below/x')), true)
    assert.equal(existsSync(join(top, 'x')), false)
  } finally {
    execFileSync('umount', ['-l', join(top, 'below')])
  }
})

test('a start is refused while the source of a --mount is missing; -v and CreateMountpoint create it', async () => {
  const source = join(node.directory, 'disk')
  const mount = { Type: 'bind', Source: source, Target: '/b/' } as const
  mkdirSync(source)
  const { id } = await node.run({ Cmd: ['true'], HostConfig: { Mounts: [mount] } })
  rmdirSync(source)
  const reply = await node.call('POST', `/containers/${id}/start`)
  assert.deepEqual([reply.status, existsSync(source)], [400, false])
  assert.match(reply.json<{ message: string }>().message, /bind source path does not exist/)
  mkdirSync(source)
  await node.startContainer(id)
  await node.wait(id)

  const creating = { ...mount, BindOptions: { CreateMountpoint: true } }
  for (const HostConfig of [{ Binds: [`${source}:/b`] }, { Mounts: [creating] }]) {
    const other = await node.create({ Cmd: ['true'], HostConfig })
    rmdirSync(source)
    await node.startContainer(other)
    assert.deepEqual([await node.wait(other), existsSync(source)], [0, true])
  }
})

test('an unsupported type of mount is refused with its name', async () => {
  const reply = await node.call('POST', '/containers/create', {
    Image: 'busybox',
    Cmd: ['true'],
    HostConfig: { Mounts: [{ Type: 'cluster', Source: 'data', Target: '/i' }] },
  })
  assert.equal(reply.status, 501)
  assert.match(reply.json<{ message: string }>().message, /mount type "cluster" is not supported/)
})

test('the changes include the files of a removed or replaced directory', async () => {
  const { id } = await node.run({
    Cmd: [
      'sh',
      '-c',
      'busybox cp /bin/busybox /tmp/ && /tmp/busybox rm -r /bin && /tmp/busybox mkdir /bin && /tmp/busybox touch /bin/sh',
    ],
  })
  const changes = (await node.call('GET', `/containers/${id}/changes`)).json<
    readonly { Path: string; Kind: number }[]
  >()
  const kinds = new Map(changes.map(({ Path, Kind }) => [Path, Kind]))
  assert.deepEqual(
    ['/bin', '/bin/busybox', '/bin/cat', '/bin/sh', '/tmp', '/tmp/busybox'].map((path) => kinds.get(path)),
    [0, 2, 2, 0, 0, 1],
  )
})

test('the exported filesystem is the image with what the container wrote', async () => {
  const { id } = await node.run({ Cmd: ['sh', '-c', 'echo written > /tmp/new; rm /etc/group'] })
  const { body } = await node.call('GET', `/containers/${id}/export`)
  const names = execFileSync('tar', ['-t'], { input: body, encoding: 'utf8' })
    .split('\n')
    .map((name) => name.replace(/^\.?\//, ''))
  assert.ok(names.includes('bin/busybox') && names.includes('tmp/new'))
  assert.equal(names.includes('etc/group'), false)
  writeFileSync(join(node.directory, 'export.tar'), body)
  assert.match(
    execFileSync('tar', ['-xOf', join(node.directory, 'export.tar'), '--wildcards', '*tmp/new'], { encoding: 'utf8' }),
    /^written$/m,
  )
})

test('a container is connected, renamed and disconnected while it runs', async () => {
  const network = (
    await node.call('POST', '/networks/create', {
      Name: 'live',
      Driver: 'bridge',
      IPAM: { Config: [{ Subnet: '10.213.77.0/24' }] },
    })
  ).json<{ Id: string }>().Id
  const other = (
    await node.call('POST', '/networks/create', {
      Name: 'later',
      Driver: 'bridge',
      IPAM: { Config: [{ Subnet: '10.213.78.0/24' }] },
    })
  ).json<{ Id: string }>().Id
  const server = await node.create(
    { Hostname: 'host-of-it', Cmd: ['sleep', '1000'], HostConfig: { NetworkMode: 'live' } },
    'before',
  )
  const client = await node.create({ Cmd: ['sleep', '1000'], HostConfig: { NetworkMode: 'live' } })
  for (const id of [server, client]) await node.startContainer(id)
  const finds = async (name: string): Promise<boolean> =>
    (await node.exec(client, ['busybox', 'nslookup', name, '127.0.0.11'])).code === 0
  assert.deepEqual([await finds('before'), await finds('host-of-it')], [true, true])
  assert.equal((await node.call('POST', `/containers/${server}/rename?name=after`)).status, 204)
  assert.deepEqual([await finds('after'), await finds('before')], [true, false])
  assert.equal(
    (
      await node.call('POST', `/networks/${other}/connect`, {
        Container: server,
        EndpointConfig: { IPAMConfig: { IPv4Address: '10.213.78.44' } },
      })
    ).status,
    200,
  )
  assert.match((await node.exec(server, ['busybox', 'ip', '-4', 'addr'])).stdout, /10\.213\.78\.44/)
  assert.deepEqual(Object.keys((await node.inspect(server)).NetworkSettings.Networks).toSorted(), ['later', 'live'])
  assert.equal((await node.call('POST', `/networks/${network}/disconnect`, { Container: server })).status, 200)
  assert.doesNotMatch((await node.exec(server, ['busybox', 'ip', '-4', 'addr'])).stdout, /10\.213\.77\./)
  assert.equal(await finds('after'), false)
  // Changes to a running container survive a restart.
  await node.call('POST', `/containers/${server}/restart?t=0`)
  assert.match((await node.exec(server, ['busybox', 'ip', '-4', 'addr'])).stdout, /10\.213\.78\.44/)
  for (const id of [server, client]) await node.call('DELETE', `/containers/${id}?force=1`)
  for (const id of [network, other]) assert.equal((await node.call('DELETE', `/networks/${id}`)).status, 204)
})
