/**
 * Cluster networks through the stock client: names, virtual IPs, the routing mesh, outgoing traffic and attached
 * containers.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { addressOn, settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'net:1'
const WEB_PORT = 8080
const HOST_PORT = 8090

let cluster: TestCluster
let m1: TestHost
let w1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2net', prefix: '198.18.82', hosts: ['m1', 'm2', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  await cluster.formSwarm(['m1', 'm2'])
  await cluster.importDemoImage(IMAGE)
  await m1.docker('network', 'create', '--driver', 'overlay', '--attachable', 'front')
  await m1.docker('network', 'create', '--driver', 'overlay', '--internal', '--attachable', 'closed')
  const placed = [
    '--detach',
    '--replicas',
    '3',
    '--replicas-max-per-node',
    '1',
    '--env',
    'TASK={{.Task.Name}}',
    '--env',
    'NODE={{.Node.Hostname}}',
  ]
  await m1.docker(
    'service',
    'create',
    ...placed,
    '--name',
    'web',
    '--network',
    'name=front,alias=site',
    '--publish',
    `${WEB_PORT}:80`,
    IMAGE,
  )
  await m1.docker(
    'service',
    'create',
    ...placed,
    '--name',
    'round',
    '--network',
    'front',
    '--endpoint-mode',
    'dnsrr',
    IMAGE,
  )
  await m1.docker(
    'service',
    'create',
    ...placed,
    '--name',
    'inner',
    '--network',
    'closed',
    '--publish',
    '8081:80',
    IMAGE,
  )
  await m1.docker(
    'service',
    'create',
    '--detach',
    '--mode',
    'global',
    '--name',
    'local',
    '--env',
    'NODE={{.Node.Hostname}}',
    '--publish',
    `mode=host,published=${HOST_PORT},target=80`,
    IMAGE,
  )
  for (const name of ['web', 'round', 'inner', 'local']) await settledTasks(m1, name, 3)
})
after(async () => cluster[Symbol.asyncDispose]())

const run = (host: TestHost, network: string, ...command: readonly string[]): Promise<string> =>
  host.docker('run', '--rm', '--network', network, IMAGE, ...command)
/** Addresses that `nslookup` of busybox prints for a name. */
async function lookup(host: TestHost, network: string, name: string): Promise<readonly string[]> {
  const response = await run(host, network, 'nslookup', name)
  return [
    ...response
      .split('Name:')
      .slice(1)
      .join()
      .matchAll(/Address:\s*([\d.]+)/g),
  ]
    .map((match) => match[1] ?? '')
    .sort()
}
const taskAddresses = async (service: string, network: string): Promise<readonly string[]> =>
  (await settledTasks(m1, service, 3)).map((task) => addressOn(task, network)).sort()
const fetched = (host: TestHost, network: string, name: string): Promise<string> =>
  run(host, network, 'wget', '-q', '-O', '-', `http://${name}/cgi-bin/index.cgi`)

for (const where of ['m1', 'w1']) {
  test(`a standalone container on ${where} finds services by name, alias and tasks, in both endpoint modes`, async () => {
    const host = cluster.host(where)
    const inspected = JSON.parse(await m1.docker('service', 'inspect', 'web')) as readonly {
      readonly Endpoint: { readonly VirtualIPs: readonly { readonly NetworkID: string; readonly Addr: string }[] }
    }[]
    const front = await m1.docker('network', 'inspect', '--format', '{{.Id}}', 'front')
    const vip = inspected[0]?.Endpoint.VirtualIPs.find(({ NetworkID }) => NetworkID === front)?.Addr.split('/')[0]
    assert.deepEqual(await lookup(host, 'front', 'web'), [vip])
    assert.deepEqual(await lookup(host, 'front', 'site'), [vip])
    assert.deepEqual(await lookup(host, 'front', 'web.front'), [vip])
    assert.deepEqual(await lookup(host, 'front', 'tasks.web'), await taskAddresses('web', 'front'))
    assert.deepEqual(await lookup(host, 'front', 'round'), await taskAddresses('round', 'front'))
    const [task] = await settledTasks(m1, 'web', 3)
    assert.ok(task)
    assert.deepEqual(await lookup(host, 'front', `web.${task.Slot ?? 0}.${task.ID}`), [addressOn(task, 'front')])
  })
}

test('a name of another network is not known', async () => {
  const { status, stdout } = await w1.tryDocker('run', '--rm', '--network', 'front', IMAGE, 'nslookup', 'inner')
  assert.notEqual(status, 0, stdout)
  assert.match(stdout, /can't find inner/)
})

test('a virtual address leads to every task, on all nodes', async () => {
  const seen = new Set<string>()
  await w1.docker('run', '--detach', '--name', 'client', '--network', 'front', IMAGE, 'sleep', '600')
  await eventually('a response of every task', async () => {
    seen.add(
      (await w1.docker('exec', 'client', 'wget', '-q', '-O', '-', 'http://web/cgi-bin/index.cgi')).replace(
        / serves.*/,
        '',
      ),
    )
    return seen.size === 3
  })
  await w1.docker('rm', '--force', 'client')
})

test('the mesh responds on every node and shows the address of the client, from outside and from another node', async () => {
  for (const host of cluster.hosts) {
    const outside = await eventually(`the mesh on ${host.name}`, () =>
      cluster.curl(`http://${host.address}:${WEB_PORT}/cgi-bin/index.cgi`),
    )
    assert.match(outside, new RegExp(`client \\[?(::ffff:)?${cluster.network.gateway.replaceAll('.', '\\.')}\\]?`))
    const other = cluster.hosts.find((each) => each !== host)
    assert.ok(other)
    const inside = await other.host.run([
      'curl',
      '--silent',
      '--max-time',
      '3',
      `http://${host.address}:${WEB_PORT}/cgi-bin/index.cgi`,
    ])
    assert.match(inside, new RegExp(`client \\[?(::ffff:)?${other.address.replaceAll('.', '\\.')}\\]?`))
    // The node's own address, and loopback.
    assert.match(
      await host.host.run(['curl', '--silent', '--max-time', '3', `http://127.0.0.1:${WEB_PORT}/cgi-bin/index.cgi`]),
      /^task web/,
    )
  }
})

test('a service that is only on an internal network can publish ports', async () => {
  for (const host of cluster.hosts)
    assert.match(
      await eventually('a response', () => cluster.curl(`http://${host.address}:8081/cgi-bin/index.cgi`)),
      /^task inner/,
    )
})

test('a host-mode port leads to the task on the same node', async () => {
  for (const host of cluster.hosts) {
    const response = await eventually('a response', () =>
      cluster.curl(`http://${host.address}:${HOST_PORT}/cgi-bin/index.cgi`),
    )
    assert.match(response, new RegExp(`on node ${host.name} .*${cluster.network.gateway.replaceAll('.', '\\.')}`))
  }
})

test('containers reach hosts outside the cluster, except from an internal network', async () => {
  const [file, ...args] = cluster.network.enterOutside([
    'busybox',
    'httpd',
    '-f',
    '-p',
    `${cluster.network.gateway}:9000`,
    '-h',
    '/etc',
  ])
  const { spawn } = await import('node:child_process')
  const server = spawn(file, args, { stdio: 'ignore' })
  try {
    const url = `http://${cluster.network.gateway}:9000/hostname`
    for (const host of [m1, w1]) {
      assert.notEqual(await eventually('outbound access', () => run(host, 'front', 'wget', '-q', '-O', '-', url)), '')
      const shut = await host.tryDocker('run', '--rm', '--network', 'closed', IMAGE, 'wget', '-q', '-O', '-', url)
      assert.notEqual(shut.status, 0)
    }
  } finally {
    server.kill('SIGKILL')
  }
})

test('standalone containers on a worker and a manager reach one another by name, alias and address; their addresses come back', async () => {
  await w1.docker(
    'run',
    '--detach',
    '--name',
    'db',
    '--network',
    'front',
    '--network-alias',
    'database',
    '--env',
    'NODE=w1',
    IMAGE,
  )
  const address = await w1.docker('inspect', '--format', '{{.NetworkSettings.Networks.front.IPAddress}}', 'db')
  assert.match(address, /^10\./)
  for (const name of ['db', 'database', address])
    assert.match(await eventually(`a response of ${name}`, () => fetched(m1, 'front', name)), /on node w1/)
  assert.match((await m1.tryDocker('network', 'rm', 'front')).stderr, /in use/)
  await w1.docker('restart', '--time', '0', 'db')
  assert.match(await eventually('a response after a restart', () => fetched(m1, 'front', 'db')), /on node w1/)
  await w1.docker('rm', '--force', 'db')
  await eventually(
    'the name to go',
    async () => (await m1.tryDocker('run', '--rm', '--network', 'front', IMAGE, 'nslookup', 'db')).status !== 0,
  )
  assert.equal(await w1.docker('run', '--rm', '--network', 'front', '--ip', address, IMAGE, 'hostname', '-i'), address)
})

test('an attached container keeps its network and its address over a restart of essaimd', async () => {
  await w1.docker('run', '--detach', '--name', 'kept', '--network', 'front', '--env', 'NODE=w1', IMAGE)
  const address = await w1.docker('inspect', '--format', '{{.NetworkSettings.Networks.front.IPAddress}}', 'kept')
  await eventually('a response', () => fetched(m1, 'front', 'kept'))
  await w1.killDaemon('SIGKILL')
  await w1.startDaemon()
  assert.equal(await w1.docker('inspect', '--format', '{{.NetworkSettings.Networks.front.IPAddress}}', 'kept'), address)
  await eventually(
    'the worker to be ready',
    async () => (await m1.docker('node', 'ls', '--filter', 'name=w1', '--format', '{{.Status}}')) === 'Ready',
  )
  assert.match(await eventually('a response after the restart', () => fetched(m1, 'front', 'kept')), /on node w1/)
  assert.equal(
    (await w1.docker('exec', 'kept', 'wget', '-q', '-O', '-', 'http://web/cgi-bin/index.cgi')).slice(0, 8),
    'task web',
  )
  await w1.docker('rm', '--force', 'kept')
  await eventually(
    'the name to go',
    async () => (await m1.tryDocker('run', '--rm', '--network', 'front', IMAGE, 'nslookup', 'kept')).status !== 0,
  )
})

test('network connect and disconnect work on a network of the cluster', async () => {
  await w1.docker('run', '--detach', '--name', 'plain', '--env', 'NODE=w1', IMAGE)
  await w1.docker('network', 'connect', '--alias', 'second', 'front', 'plain')
  assert.match(await eventually('a response', () => fetched(m1, 'front', 'second')), /on node w1/)
  await w1.docker('network', 'disconnect', 'front', 'plain')
  await eventually(
    'the name to go',
    async () => (await m1.tryDocker('run', '--rm', '--network', 'front', IMAGE, 'nslookup', 'plain')).status !== 0,
  )
  await w1.docker('rm', '--force', 'plain')
})

test("invalid attachments are refused with Docker's messages", async () => {
  await m1.docker('network', 'create', '--driver', 'overlay', 'tasksonly')
  const refused = await w1.tryDocker('run', '--rm', '--network', 'tasksonly', IMAGE, 'true')
  assert.equal(refused.status, 125)
  assert.match(
    refused.stderr,
    /Could not attach to network tasksonly: rpc error: code = PermissionDenied desc = network tasksonly not manually attachable/,
  )
  const missing = await w1.tryDocker('run', '--rm', '--network', 'nowhere', IMAGE, 'true')
  assert.equal(missing.status, 125)
  assert.match(missing.stderr, /network nowhere not found/)
  const free = await w1.tryDocker('run', '--rm', '--network', 'front', '--ip', '192.0.2.7', IMAGE, 'true')
  assert.equal(free.status, 125)
})

test('a container that cannot start gives its address and its port back', async () => {
  const run = (directory: string): ReturnType<TestHost['tryDocker']> =>
    w1.tryDocker('run', '--rm', '--network', 'front', '--publish', '8099:80', '--workdir', directory, IMAGE, 'true')
  assert.match((await run('/bin/busybox')).stderr, /is not a directory/)
  const { status, stderr } = await run('/')
  assert.equal(status, 0, stderr)
})

test('a manually restarted container still belongs to its task', async () => {
  const ids = async (): Promise<readonly string[]> => (await settledTasks(m1, 'web', 3)).map(({ ID }) => ID).sort()
  const before = await ids()
  const ofTask = ['--filter', 'label=com.docker.swarm.service.name=web', '--quiet']
  const container = await w1.docker('ps', ...ofTask)
  await w1.docker('restart', '--time', '0', container)
  await eventually('a response of the task', async () => /on node w1/.test(await fetched(m1, 'front', 'web')))
  assert.deepEqual(await ids(), before)
  assert.equal(await w1.docker('ps', ...ofTask), container)
})

test('an unused network can be removed, and disappears from the nodes', async () => {
  await m1.docker('service', 'rm', 'web', 'round')
  await eventually('the network to be free', async () => (await m1.tryDocker('network', 'rm', 'front')).status === 0)
  for (const host of cluster.hosts) {
    await eventually(`the devices of the network to go on ${host.name}`, async () => {
      const names = (await host.docker('network', 'ls', '--format', '{{.Name}}')).split('\n')
      return !names.includes('front')
    })
  }
})
