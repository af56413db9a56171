/**
 * One cluster outside the lab. `m1` and `cloud` advertise addresses that a router translates (1:1 NAT), `home` is
 * behind a masquerading router, and `far` gets a small MTU and a long round trip.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { PRODUCT, TestCluster, eventually, runCommand, type TestHost } from '../kit/cluster.ts'
import { addDelay, limitMtu, privateAddress, putBehindNat } from '../kit/internet.ts'
import { historySays, statusSays } from '../kit/monitoring.ts'
import { settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'cloud:1'
const words = (text: string): string[] => text.split(' ')
let cluster: TestCluster
let m1: TestHost, cloud: TestHost, home: TestHost, far: TestHost
let directory: string

const taskOn = (host: TestHost, service: string): Promise<string> =>
  eventually(
    `a task of ${service} on ${host.name}`,
    async () => (await host.docker('ps', '-q', '--no-trunc', '-f', `name=${service}`)) || undefined,
  )

/** Fetches a file of 300 KB from the task on one host into the task on another, over an overlay. */
async function transfer(service: string, network: string, from: TestHost, to: TestHost): Promise<void> {
  const server = await taskOn(from, service)
  const client = await taskOn(to, service)
  const address = await from.docker('inspect', '-f', `{{.NetworkSettings.Networks.${network}.IPAddress}}`, server)
  const serve = 'head -c 300000 /dev/zero >/www/file'
  await from.docker('exec', server, 'sh', '-c', serve)
  const fetch = `timeout 4 wget -q -O - http://${address}/file | wc -c`
  await eventually(
    `a large response from ${from.name} to ${to.name} on ${network}`,
    async () => (await to.docker('exec', client, 'sh', '-c', fetch)) === '300000',
  )
}

before(async () => {
  directory = mkdtempSync('/tmp/e2wan-')
  cluster = await TestCluster.start({ name: 'e2wan', prefix: '198.18.142', hosts: ['m1', 'cloud', 'home', 'far'] })
  ;[m1, cloud, home, far] = cluster.hosts as [TestHost, TestHost, TestHost, TestHost]
  for (const host of [m1, cloud]) await putBehindNat(cluster.network, host, 'one-to-one')
  await putBehindNat(cluster.network, home, 'masquerade')
  // As at GCP. Its router sends no ICMP error.
  await cloud.host.run(words('ip link set eth0 mtu 1460'))
  await limitMtu(cluster.network, far, 1360)
  await m1.docker('swarm', 'init', '--advertise-addr', m1.address)
  const token = await m1.docker('swarm', 'join-token', '-q', 'worker')
  await Promise.all([cloud, far].map((host) => cluster.join(host, m1, token)))
  await home.docker('swarm', 'join', '--token', token, `${m1.address}:2377`)
  await cluster.importDemoImage(IMAGE, [m1])
  await m1.docker(...words('network create --driver overlay plain'))
  await m1.docker(
    ...words(`service create --detach --name web --mode global --network plain --publish 8080:80 ${IMAGE}`),
  )
  await Promise.all(cluster.hosts.map((host) => taskOn(host, 'web')))
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(directory, { recursive: true, force: true })
})

test('exec, logs and cp reach a worker behind a masquerading router', async () => {
  const id = await taskOn(home, 'web')
  for (const address of [home.address, privateAddress(home)])
    await assert.rejects(m1.host.run(words(`busybox nc -w 1 ${address} 2378 -e true`)), /connect|timed out/)
  await eventually('the task to be known', () => m1.docker('exec', id, 'sh', '-c', 'echo marker >/proc/1/fd/1'))
  await eventually('the log line', async () => (await m1.docker('logs', id)).includes('marker'))
  const typed = await runCommand(
    'docker',
    ['-H', `unix://${m1.socket}`, 'exec', '-i', id, 'busybox', 'tr', 'a-z', 'A-Z'],
    { input: 'abc' },
  )
  assert.equal(typed.stdout, 'ABC')
  const data = randomBytes(8 << 20)
  writeFileSync(join(directory, 'sent'), data)
  await m1.docker('cp', join(directory, 'sent'), `${id}:/data`)
  await m1.docker('cp', `${id}:/data`, join(directory, 'received'))
  assert.ok(readFileSync(join(directory, 'received')).equals(data))
})

test('overlays work between nodes whose advertised address is on no interface', async () => {
  await transfer('web', 'plain', m1, cloud)
  await transfer('web', 'plain', cloud, m1)
})

test('large responses pass a path that drops packets above 1,360 bytes without an ICMP error', async () => {
  await transfer('web', 'plain', m1, far)
  await transfer('web', 'plain', far, m1)
  assert.match(m1.log(), /"mtu":1360/)
  assert.match(await m1.host.run(['ip', 'route', 'get', far.address]), /mtu 1360/)
})

test('a node that overlays cannot reach is named with the cause, and load balancers leave out its tasks', async () => {
  const cause = /home cannot reach the tasks on \w+: home seems to be behind NAT/
  const warning = /m1 cannot reach the tasks on home: a firewall probably blocks UDP port 4789/
  const info = (host: TestHost): Promise<string> => host.docker('info', '-f', '{{.Warnings}}')
  await eventually('the warnings', async () => warning.test(await info(m1)) && cause.test(await info(home)))
  await eventually('node ls to name both nodes', async () => {
    const { stderr } = await runCommand(join(PRODUCT, 'bin/essaim'), ['-H', `unix://${m1.socket}`, 'node', 'ls'])
    return warning.test(stderr) && cause.test(stderr)
  })
  await statusSays(m1, /^network: Node \w+ cannot reach the tasks on \w+: .*more broken path/m)
  await historySays(m1, warning, cause)
  for (const host of [m1, home])
    for (let count = 0; count < 20; count += 1)
      await host.host.run(words(`curl -sf --max-time 20 http://127.0.0.1:8080/`))
})

test('a firewall that begins to block VXLAN is reported, and the warning ends with it', async () => {
  const isReported = async (): Promise<boolean> =>
    /cloud: [\d.]+ has stopped responding/.test(await m1.docker('info', '-f', '{{.Warnings}}'))
  await cloud.host.run([
    'nft',
    'table ip wall { chain in { type filter hook input priority -10; udp dport 4789 drop; }; }',
  ])
  await eventually('the warning', isReported)
  await cloud.host.run(['nft', 'delete table ip wall'])
  await eventually('the end of the warning', async () => !(await isReported()))
})

test('with a round trip of 110 ms, a worker stays up during outages of 2 s', async (t) => {
  t.after(await addDelay(cluster.network, far, 110))
  // An estimate is kept while it is within a factor of 1.5.
  const estimateMs = (): number =>
    Number(
      far
        .log()
        .match(/(?<="roundTripMs":)\d+/g)
        ?.at(-1),
    )
  await eventually('the round trip to be measured', async () => estimateMs() > 70)
  const runOnFar = async (name: string): Promise<void> => {
    await m1.docker(...words(`service create --detach --name ${name} --constraint node.hostname==far ${IMAGE}`))
    await settledTasks(m1, name, 1)
  }
  // The estimate must reach the manager before the link fails. The status of this task follows it in the session.
  await runOnFar('before')
  const id = await taskOn(far, 'web')
  for (let outage = 0; outage < 2; outage += 1) {
    await far.host.setLink(false)
    await delay(2_000)
    await far.host.setLink(true)
    await runOnFar(`after${outage}`)
  }
  assert.doesNotMatch(readFileSync(join(m1.dataRoot, 'manager.log'), 'utf8'), /node is down/)
  assert.equal(await taskOn(far, 'web'), id)
})
