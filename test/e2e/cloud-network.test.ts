/**
 * A cluster in a cloud's network, 10.0.0.0/16, with more machines behind the default route. It begins with the previous
 * build, and its overlays have the addresses of machines. test/integration/overlay/cloud.test.ts has the details.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { LineProcess } from '../integration/overlay/hosts.ts'
import { eventually, PRODUCT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { importServers, NODE_MOUNTS } from '../kit/graceful-server.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { startLoad } from '../kit/steady-load.ts'
import { essaim } from '../kit/volumes.ts'

const IMAGE = 'cloud:1'
/** In the ingress network and in `back`: a free address, the gateway, and a task. */
const MACHINES = ['10.1.0.50', '10.1.0.2', '10.0.1.99', '10.0.1.1', '10.0.1.3']
const ELSEWHERE = '198.18.5.5'
const SERVE = ['sh', '-c', 'echo page >/www/page; trap exit TERM; httpd -f -p 80 -h /www & wait']

let cluster: TestCluster
let m1: TestHost
let w1: TestHost
const companions: LineProcess[] = []

const route = (name: string, rule: string): readonly string[] => [
  ...['--label', `traefik.http.routers.${name}.rule=${rule}`],
  ...['--label', `traefik.http.services.${name}.loadbalancer.server.port=80`],
]
const outside = (...command: readonly string[]): readonly string[] => cluster.network.enterOutside(command)

function companion(command: readonly string[]): LineProcess {
  const started = new LineProcess('/proc/self/ns/net', command)
  companions.push(started)
  return started
}

before(async () => {
  cluster = await TestCluster.start({
    name: 'e2cloud',
    prefix: '10.0.0',
    hosts: ['m1', 'w1'],
    product: buildPrevious(),
  })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  for (const address of [...MACHINES, ELSEWHERE])
    await cluster.network.runOutside(['ip', 'address', 'add', address, 'dev', 'lo'])
  companion(outside('socat', 'TCP4-LISTEN:7,fork', 'SYSTEM:echo machine'))
  await Promise.all([cluster.formSwarm(['m1'], ['--default-addr-pool', '10.1.0.0/16']), cluster.importDemoImage(IMAGE)])
  await essaim(m1, 'http', 'enable')
  await m1.docker('network', 'create', '--driver', 'overlay', '--attachable', '--subnet', '10.0.1.0/24', 'back')
  const web = '--name web --network back --publish 8080:80 --publish 8081:81 --constraint node.role==worker'
  await m1.docker(
    'service',
    'create',
    '--detach',
    ...web.split(' '),
    ...route('web', 'PathPrefix(`/`)'),
    IMAGE,
    ...SERVE,
  )
  await m1.docker(
    'run',
    '--detach',
    '--name',
    'solo',
    '--network',
    'back',
    ...route('solo', 'Host(`solo.test`)'),
    IMAGE,
    ...SERVE,
  )
  // The web server of busybox loses connections on a busy machine.
  await importServers([w1], 'busy', 1)
  const busy = '--name busy --network back --publish 8090:80 --constraint node.role==worker --no-resolve-image'
  await m1.docker(
    'service',
    'create',
    '--detach',
    ...busy.split(' '),
    ...route('busy', 'PathPrefix(`/busy`)'),
    ...NODE_MOUNTS,
    'busy:1',
  )
  for (const url of [...pages(), ...busyPages()]) await eventually(url, () => cluster.curl(url, '--fail'))
})
after(async () => {
  await Promise.all(companions.map((each) => each.end()))
  await cluster[Symbol.asyncDispose]()
})

const pages = (): readonly string[] =>
  cluster.hosts.flatMap(({ address }) => [`http://${address}/page`, `http://${address}:8080/page`])

const busyPages = (): readonly string[] =>
  cluster.hosts.flatMap(({ address }) => [`http://${address}/busy`, `http://${address}:8090/`])
const webTask = (): Promise<string> => w1.docker('ps', '--quiet', '--filter', 'name=web')

const callMachine = (host: TestHost, address: string): Promise<string> =>
  host.host.run(['socat', '-u', `TCP4:${address}:7,connect-timeout=2`, '-']).then(
    (text) => text.trim(),
    () => 'unreachable',
  )

interface Conversation {
  readonly client: LineProcess
  readonly server: LineProcess
}

/** Opens a connection that stays idle. `inClient` and `inServer` put a command into a namespace. */
async function connect(
  inClient: (...command: string[]) => readonly string[],
  target: string,
  inServer: (...command: string[]) => readonly string[],
  port: number,
): Promise<Conversation> {
  const server = companion(inServer('socat', '-', `TCP4-LISTEN:${port},reuseaddr`))
  const client = companion(inClient('socat', '-', `TCP4:${target},retry=100,interval=0.1`))
  client.say('hello\n')
  assert.equal(await server.line(), 'hello', target)
  return { client, server }
}

test('the upgrade loses no request and no idle connection', { timeout: 300_000 }, async () => {
  for (const address of MACHINES) assert.equal(await callMachine(w1, address), 'machine', address)
  const pid = await w1.docker('inspect', '--format', '{{.State.Pid}}', await webTask())
  const inTask = (...command: string[]) => w1.host.enter(['nsenter', `--net=/proc/${pid}/ns/net`, ...command])
  const onNode = (...command: string[]) => w1.host.enter(command)
  const towardsTask = [
    await connect(outside, `${m1.address}:8081`, inTask, 81),
    await connect(onNode, '127.0.0.1:8081', inTask, 81),
  ]
  const fromTask = [
    await connect(inTask, `${ELSEWHERE}:82`, outside, 82),
    await connect(inTask, `${w1.address}:83`, onNode, 83),
    await connect(inTask, '10.0.1.1:84', onNode, 84),
  ]
  // A request through the proxy that is still open when the proxy is replaced.
  const slow = companion(outside('socat', '-', `TCP4:${m1.address}:80`))
  await w1.docker(
    'exec',
    await webTask(),
    'sh',
    '-c',
    `printf '#!/bin/sh\\necho; echo first; until [ -e /tmp/go ]; do sleep 1; done; echo last' >/www/cgi-bin/slow; busybox chmod +x /www/cgi-bin/slow`,
  )
  slow.say('GET /cgi-bin/slow HTTP/1.0\r\nHost: web.test\r\n\r\n')
  const untilLine = async (expected: string): Promise<void> => {
    for (let line = ''; line !== expected; line = await slow.line()) assert.notEqual(line, '(ended)')
  }
  await untilLine('first')

  using load = startLoad(cluster, busyPages(), 100)
  // The worker starts without its manager, so its proxy of the previous build must go on.
  await Promise.all([m1.killDaemon('SIGTERM'), w1.killDaemon('SIGTERM')])
  for (const host of [w1, m1]) {
    host.product = PRODUCT
    await host.startDaemon()
  }
  for (const host of cluster.hosts)
    await eventually(
      `${host.name} to have only its own routes`,
      async () => !(await host.host.run(['ip', 'route'])).includes(' ov'),
    )
  // In each connection, the end outside the overlay speaks first.
  for (const [speaker, listener] of [
    ...towardsTask.map(({ client, server }) => [client, server] as const),
    ...fromTask.map(({ client, server }) => [server, client] as const),
  ]) {
    speaker.say('still there?\n')
    assert.equal(await listener.line(), 'still there?')
    listener.say('yes\n')
    assert.equal(await speaker.line(), 'yes')
  }
  await w1.docker('exec', await webTask(), 'sh', '-c', 'echo >/tmp/go')
  await untilLine('last')
  for (const host of cluster.hosts)
    for (const address of MACHINES)
      assert.equal(await callMachine(host, address), 'machine', `${host.name} to ${address}`)
  const { responses, failures, losses } = await load.stop()
  assert.deepEqual(failures, {}, `the first failed requests: ${JSON.stringify(losses)}`)
  assert.ok(responses > 100, `only ${responses} requests got a response`)
})

test('routes and published ports respond to visitors who have addresses of the overlays', async () => {
  for (const visitor of MACHINES) {
    const from = ['--fail', '--interface', visitor]
    for (const url of pages()) assert.equal(await cluster.curl(url, ...from), 'page', `${url} from ${visitor}`)
    assert.equal(await cluster.curl(`http://${m1.address}/page`, ...from, '--header', 'Host: solo.test'), 'page')
  }
  assert.match(await cluster.curl(`http://${m1.address}:8080/`, '--interface', '10.1.0.50'), /client 10\.1\.0\.50$/)
})

test('a task that was started by the previous build reaches a machine in the subnet of the ingress network', async () => {
  assert.equal(await w1.docker('exec', await webTask(), 'nc', '10.1.0.50', '7'), 'machine')
})

test("a service runs on an overlay with the nodes' own subnet, and the status names both networks", async () => {
  await m1.docker('network', 'create', '--driver', 'overlay', '--subnet', '10.0.0.0/25', 'same')
  const flags = '--detach --name same --network same --mode global'.split(' ')
  await m1.docker('service', 'create', ...flags, ...route('same', 'Host(`same.test`)'), IMAGE, ...SERVE)
  await eventually('two tasks', async () => (await m1.docker('service', 'ls', '--filter', 'name=same')).includes('2/2'))
  for (const { address } of cluster.hosts)
    await eventually('the route', () => cluster.curl(`http://${address}/page`, '--fail', '--header', 'Host: same.test'))
  const { body } = await m1.api('GET', '/status')
  assert.match(
    JSON.stringify(body),
    /Network same \(10\.0\.0\.0\/25\) overlaps with the network 10\.0\.0\.0\/24 of node \w+ and 1 other node/,
  )
  assert.equal(await callMachine(w1, '10.0.0.1'), 'machine')
})

test('a new cluster leaves the usual private networks to the machines', async () => {
  await w1.docker('swarm', 'leave')
  await w1.docker('swarm', 'init', '--advertise-addr', w1.address)
  await w1.docker('network', 'create', '--driver', 'overlay', 'first')
  const subnets = await w1.docker(
    'network',
    'inspect',
    '--format',
    '{{(index .IPAM.Config 0).Subnet}}',
    'ingress',
    'first',
  )
  assert.equal(subnets, '10.72.0.0/17\n10.72.128.0/24')
})
