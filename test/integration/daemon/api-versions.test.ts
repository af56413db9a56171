/** What the versions of the Engine API have added and removed, seen by clients of a real daemon. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { connect } from 'node:http2'
import { connect as connectSocket } from 'node:net'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { WebSocket } from 'ws'
import { NEEDS_NEW_DOCKER } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'
import { OTHER_PLATFORM, OWN_PLATFORM, PREDICATES, writeMultiPlatformImage } from '../../kit/multi-platform-image.ts'
import { dockerOf } from './docker-client.ts'

const machine = new Machine('v')
const daemon = machine.daemon()
const [OWN, OTHER] = [OWN_PLATFORM, OTHER_PLATFORM].map((each) => encodeURIComponent(JSON.stringify(each))) as [
  string,
  string,
]

const docker = dockerOf(daemon)

/** Returns a field of a response, such as `0.State.Status`. */
async function field(version: number, path: string, name: string): Promise<unknown> {
  const reply = await daemon.call('GET', `/v1.${version}${path}`)
  assert.equal(reply.status, 200, reply.text)
  return name
    .split('.')
    .reduce((value, key) => (value as Record<string, unknown> | undefined)?.[key], reply.json<unknown>())
}

before(async () => {
  await daemon.start()
  await daemon.importBox(['sh', 'cat', 'ls', 'touch'])
  const box = { Image: 'box:1', Cmd: ['cat'], OpenStdin: true, HostConfig: { Annotations: { a: 'b' } } }
  await daemon.call('POST', '/containers/create?name=box', box)
  await docker('start box')
  const archive = readFileSync(writeMultiPlatformImage(join(machine.directory, 'layout'), 'multi:1'))
  await daemon.call('POST', `/images/load?platform=${OWN}&platform=${OTHER}`, archive)
})
after(() => machine.remove())

const CHANGES: readonly (readonly [version: number, path: string, field: string, before: unknown, since: unknown])[] = [
  [42, '/system/df', 'BuilderSize', 0, undefined],
  [42, '/system/df?type=image', 'Volumes', [], undefined],
  [44, '/images/multi:1/json', 'Created', '0001-01-01T00:00:00Z', undefined],
  [45, '/images/box:1/json', 'Container', '', undefined],
  [46, '/containers/json', '0.HostConfig.Annotations', undefined, { a: 'b' }],
  [47, '/images/json?manifests=1', '0.Manifests.0.ImageData.Containers.length', undefined, 1],
  [47, '/info', 'RegistryConfig.AllowNondistributableArtifactsCIDRs', null, undefined],
  [48, '/images/multi:1/json?manifests=1', 'Manifests.2.Kind', undefined, 'attestation'],
  [48, `/images/multi:1/history?platform=${OTHER}`, '0.Tags', ['multi:1'], null],
  [48, '/containers/json', '0.ImageManifestDescriptor.platform.os', undefined, 'linux'],
  [48, '/containers/box/json', 'ImageManifestDescriptor.platform.os', undefined, 'linux'],
  [49, `/images/multi:1/json?platform=${OTHER}`, 'Architecture', OWN_PLATFORM.architecture, 's390x'],
  [49, '/info', 'FirewallBackend.Driver', undefined, 'nftables'],
  [50, '/images/box:1/json', 'Config.Tty', false, undefined],
  [51, '/images/json', '0.Containers', -1, 1],
  [52, '/images/box:1/json', 'Config.Cmd', null, undefined],
  [52, '/images/box:1/json', 'Parent', '', undefined],
  [52, '/containers/json', '0.Health', undefined, { Status: 'none', FailingStreak: 0 }],
  [52, '/containers/box/json', 'NetworkSettings.IPPrefixLen', 16, 16],
  [52, '/containers/box/json', 'Config.OnBuild', null, undefined],
  [52, '/system/df', 'ImageUsage.ActiveCount', undefined, 1],
  [52, '/system/df?verbose=1', 'ContainerUsage.Items.0.Names', undefined, ['/box']],
  [52, '/system/df?verbose=1', 'Containers.length', 1, undefined],
  [54, '/images/json?identity=1', '0.Manifests.length', undefined, 1],
]
for (const [version, path, name, earlier, later] of CHANGES) {
  test(`1.${version} changes ${name} of ${decodeURIComponent(path)}`, async () => {
    assert.deepEqual([await field(version - 1, path, name), await field(version, path, name)], [earlier, later])
  })
}

const mount = (settings: object): object => ({ HostConfig: { Mounts: [{ Target: '/m', ...settings }] } })
const CREATIONS: readonly (readonly [version: number, request: object, response: RegExp])[] = [
  [41, mount({ Type: 'tmpfs', BindOptions: {} }), /^201/],
  [42, mount({ Type: 'tmpfs', BindOptions: {} }), /^400.*BindOptions must not be specified/],
  [47, mount({ Type: 'image', Source: 'box:1' }), /^400.*needs API v1.48/],
  [48, mount({ Type: 'image', Source: 'none:1' }), /^404.*No such image: none:1/],
  [48, mount({ Type: 'image', Source: 'box:1', ImageOptions: { Subpath: '../x' } }), /^400.*relative path/],
  [52, { HostConfig: { PortBindings: { '80/tcp': [] } } }, /^201.*empty list of port-bindings: 80/],
  [55, { HostConfig: { DeviceRequests: [{ Driver: 'cdi', DeviceIDs: ['x'] }] } }, /^400.*vendor.com\/class=name/],
  [55, { HostConfig: { DeviceRequests: [{ DeviceIDs: 'x' }] } }, /^400.*DeviceIDs must be a list/],
]
for (const [version, request, response] of CREATIONS) {
  test(`1.${version} responds with ${String(response)} to a creation`, async () => {
    const { status, text } = await daemon.call('POST', `/v1.${version}/containers/create`, {
      Image: 'box:1',
      Cmd: ['ls'],
      ...request,
    })
    assert.match(`${status} ${text}`, response)
  })
}

test("programs find a version that they can compare with Docker's", async () => {
  assert.match(await docker('version --format {{.Server.Version}}'), /^29\.\d+\.\d+\+essaim\./)
})

test('an image of another platform causes a warning, unless the client has asked for it', async () => {
  const request = { Image: await field(55, `/images/multi:1/json?platform=${OTHER}`, 'Id'), Cmd: ['ls'] }
  assert.match(
    (await daemon.call('POST', '/containers/create?name=one', request)).text,
    /linux\/s390x\) does not match/,
  )
  assert.match(
    (await daemon.call('POST', '/containers/create?name=two&platform=linux/s390x', request)).text,
    /"Warnings":\[\]/,
  )
  await docker('rm one two')
})

test('a built image says so, and the build cache is pruned only when it exceeds a limit', async () => {
  const context = mkdtempSync(join(machine.directory, 'context-'))
  writeFileSync(
    join(context, 'Dockerfile'),
    'FROM box:1\nRUN --mount=type=cache,target=/cache cat /bin/sh >/cache/file\n',
  )
  await docker('build --tag built:1', context)
  assert.equal(await field(53, '/images/built:1/json', 'Identity.Build.length'), 1)
  const reclaimed = async (query: string): Promise<number> =>
    (await daemon.call('POST', `/build/prune?${query}`)).json<{ SpaceReclaimed: number }>().SpaceReclaimed
  assert.equal(await reclaimed('max-used-space=100000000&min-free-space=1'), 0)
  assert.ok((await reclaimed('max-used-space=1000')) > 100_000)
  assert.match((await daemon.call('GET', '/events?since=1&until=0s')).text, /"builder","Action":"prune"/)
})

test('attestations are selected by type and platform, and one platform can be removed', NEEDS_NEW_DOCKER, async () => {
  const path = `/images/multi:1/attestations?type=${PREDICATES[1]}`
  assert.equal(await field(55, path, '0.Statement'), undefined)
  assert.equal(await field(55, `${path}&statement=1`, '0.Statement.predicateType'), PREDICATES[1])
  assert.equal(await field(55, `${path}&platform=${OTHER}`, 'length'), 0)
  assert.equal((await daemon.call('GET', `/v1.51/images/multi:1/get?platform=${OWN}&platform=${OTHER}`)).status, 400)
  await docker('rmi --platform linux/s390x multi:1')
  assert.equal(await field(55, '/images/multi:1/json?manifests=1', 'Manifests.1.Available'), false)
})

test('events have the content type that the client accepts, and their old fields before 1.52', async () => {
  const events = async (version: number, accept: string): Promise<string> => {
    const path = `/v1.${version}/events?since=1&until=0s&filters={"event":["start"]}`
    const { headers, text } = await daemon.call('GET', path, undefined, { headers: { accept } })
    return `${headers['content-type'] ?? ''} ${text}`
  }
  assert.match(await events(51, '*/*'), /^application\/json \{.*"status":"start"/)
  assert.match(await events(53, '*/*'), /^application\/jsonl \{(?!.*"status")/)
  assert.ok(
    (await events(52, 'application/jsonl;q=0.5, application/json-seq')).startsWith('application/json-seq \x1e{'),
  )
})

test('a container has left its network when the event "die" is sent', async () => {
  await docker('run --name short box:1 ls')
  assert.match((await daemon.call('GET', '/events?since=1&until=0s')).text, /"disconnect".*\s+.*"die"/)
})

test('WebSocket messages are text before 1.28', async () => {
  for (const version of [27, 28]) {
    const socket = new WebSocket(`ws+unix://${daemon.socket}:/v1.${version}/containers/box/attach/ws?stream=1`)
    await once(socket, 'open')
    socket.send('é\n')
    assert.deepEqual(await once(socket, 'message'), [Buffer.from('é\n'), version === 28])
    socket.close()
    await once(socket, 'close')
  }
})

test('gRPC is served directly on the socket', async (t) => {
  const session = connect('http://engine', { createConnection: () => connectSocket(daemon.socket) })
  t.after(() => session.destroy())
  for (const method of ['Info', 'ListWorkers']) {
    const call = session.request({
      ':method': 'POST',
      ':path': `/moby.buildkit.v1.Control/${method}`,
      'content-type': 'application/grpc',
    })
    const [trailers] = (await once(call.end(Buffer.alloc(5)).resume(), 'trailers')) as [Record<string, string>]
    assert.equal(trailers['grpc-status'], '0')
  }
})

test('limits of block devices are set, kept and removed by updates', async () => {
  const Path = `/dev/${readdirSync('/sys/block').find((name) => existsSync(`/dev/${name}`)) ?? ''}`
  const limitsAfter = async (version: number, request: object): Promise<string> => {
    const { status, text } = await daemon.call('POST', `/v1.${version}/containers/box/update`, request)
    assert.equal(status, 200, text)
    return await docker('exec -w /sys/fs/cgroup box sh -c', 'cat io.max || cat blkio/blkio.throttle.read_bps_device')
  }
  const limited = { BlkioDeviceReadBps: [{ Path, Rate: 123_456_789 }] }
  assert.equal(await limitsAfter(54, limited), '')
  assert.match(await limitsAfter(55, limited), /123456789/)
  assert.match(await limitsAfter(55, { BlkioDeviceReadBps: null, BlkioDeviceWriteBps: [] }), /123456789/)
  assert.equal(await limitsAfter(55, { BlkioDeviceReadBps: [] }), '')
})

test('an endpoint gets its interface name, sysctls and MAC address', NEEDS_NEW_DOCKER, async () => {
  const option = 'driver-opt=com.docker.network.endpoint'
  for (const name of ['front', 'back']) await docker(`network create ${name}`)
  const back = `--network name=back,${option}.ifname=eth0,${option}.sysctls=net.ipv4.conf.IFNAME.arp_ignore=2`
  const settings = 'cd /proc/sys/net/ipv4/conf; cat eth0/arp_ignore eth1/arp_ignore eth1/arp_notify'
  assert.equal(
    await docker(`run --rm --sysctl net.ipv4.conf.eth1.arp_notify=1 --network front ${back} box:1 sh -c`, settings),
    '2\n0\n1',
  )
  await assert.rejects(docker(`network connect --${option}.ifname=eth0 front box`), /already has an interface named/)
  await assert.rejects(docker(`network connect --${option}.ifname=../x front box`), /up to 15 letters/)
  await assert.rejects(
    docker(`network connect --${option}.sysctls=net.ipv4.conf.IFNAME.../x=1 front box`),
    /unrecognised/,
  )
  await assert.rejects(docker(`network connect --${option}.sysctls=net.ipv4.conf.IFNAME.none=1 front box`), /none=1/)
  const DriverOpts = {
    'com.docker.network.endpoint.ifname': 'lan.7',
    'com.docker.network.endpoint.sysctls': 'net.ipv4.conf.IFNAME.arp_ignore=1',
  }
  await daemon.call('POST', '/networks/front/connect', {
    Container: 'box',
    EndpointConfig: { MacAddress: '02:00:00:00:00:07', DriverOpts },
  })
  assert.equal(
    await docker('exec box cat /sys/class/net/lan.7/address /proc/sys/net/ipv4/conf/lan.7/arp_ignore'),
    '02:00:00:00:00:07\n1',
  )
  assert.doesNotMatch(await docker('exec box ls /sys/class/net'), /eth1/)
})

test('the status of a network counts its addresses exactly', async () => {
  await docker(
    'network create --ipv6 --subnet fd00:5::/64 --subnet 10.5.0.0/24 --ip-range 10.5.0.128/25 --gateway 10.5.0.1 counted',
  )
  await docker('network connect counted box')
  const { text } = await daemon.call('GET', '/v1.52/networks/counted')
  assert.ok(text.includes('"10.5.0.0/24":{"IPsInUse":4,"DynamicIPsAvailable":126}'), text)
  assert.ok(text.includes(`"fd00:5::/64":{"IPsInUse":3,"DynamicIPsAvailable":${2n ** 64n - 3n}}`), text)
  assert.equal(await field(51, '/networks/counted', 'Status'), undefined)
})

test(
  'a mounted image is read-only, confines its links, and lasts as long as the container',
  NEEDS_NEW_DOCKER,
  async () => {
    await daemon.importImage('data:1', [], (tree) =>
      machine.run('sh', '-c', `cd ${tree}; echo 42 >answer; ln -s /etc out`),
    )
    const image = '--mount type=image,src=data:1'
    await assert.rejects(docker(`run --rm ${image},dst=/m box:1 touch /m/new`), /Read-only/)
    await assert.rejects(docker(`run --rm ${image},dst=/m,image-subpath=out box:1 ls /m`), /escapes the base directory/)
    await docker(
      `create --name reader ${image},dst=/m ${image},dst=/file,image-subpath=answer box:1 sh -c`,
      'echo $(ls -A /m; cat /file)',
    )
    await assert.rejects(docker('rmi data:1'), /is using its referenced image/)
    await docker('rmi --force data:1')
    await daemon.end('SIGKILL')
    await daemon.start()
    assert.equal(await docker('start --attach reader'), 'answer bin out 42')
    assert.match(await docker('cp reader:/m/answer -'), /42\n/)
    const id = await docker('inspect --format {{.Id}} reader')
    await docker('rm reader')
    assert.ok(!readFileSync('/proc/self/mountinfo', 'utf8').includes(id))
    assert.equal(
      machine.run('find', daemon.directory, '-ignore_readdir_race', '-maxdepth', '4', '-path', `*/containers/${id}*`),
      '',
    )
  },
)
