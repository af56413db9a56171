/** docs/guides/lost-node.md, on two machines with systemd. The worker reboots, and then loses its power. */
// Runs alone: other clusters would delay the heartbeats on which a failover depends.
import assert from 'node:assert/strict'
import { spawn, type ChildProcess } from 'node:child_process'
import { cpSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { buildImage } from '../apps/images.ts'
import { eventually, PRODUCT, ROOT } from '../kit/cluster.ts'
import { importServers, NODE_MOUNTS, SERVER_HEALTH } from '../kit/graceful-server.ts'
import { commandsOf } from '../kit/page.ts'
import { startLoad } from '../kit/steady-load.ts'
import { SystemdMachines, TIMEOUT_MS, type SystemdMachine } from '../kit/systemd-machine.ts'
import { TestRelease } from '../kit/test-release.ts'

const PAGE = join(ROOT, 'docs/guides/lost-node.md')
const BALANCER = '192.0.2.2'
const FLOATING = '192.0.2.100'
const VISITOR = '192.0.2.1'
/** So many requests in a row reach every node and task that is still in use. */
const RESPONSES_IN_A_ROW = 12
const WATCHED_MS = 15_000
const PAUSE_MS = 200
const ASK_MUTE = "curl --header 'Host: mute.example.test' http://192.0.2.11"
const READ_LOG = 'journalctl --no-pager --merge --unit essaimd'
const CURL_TIMED_OUT = 28

let all: SystemdMachines
let m1: SystemdMachine, m2: SystemdMachine
let balancer: ChildProcess | undefined
let isLongRequestOpen = false

const essaim = (...args: readonly string[]) => all.run(`essaim ${args.map((arg) => `'${arg}'`).join(' ')}`)
const follow = (heading: string, directory = '.') =>
  all.run(`cd ${directory}; ${commandsOf(PAGE).get(heading)!.join('\n')}`)
const visit = async (url: string): Promise<string> =>
  (await all.try(`curl --silent --insecure --max-time 10 ${url}`)).stdout
const holdsAddress = async (machine: SystemdMachine) => (await machine.run('ip address')).includes(FLOATING)

async function isSecondReady(): Promise<boolean> {
  const status = await essaim('node', 'inspect', '--format', '{{json .Status}}', 'm2')
  return status.includes('"State":"ready"') && !status.includes('shutting down')
}

async function untilServed(address: string): Promise<void> {
  await eventually(`responses from ${address}`, async () => {
    for (let count = 0; count < RESPONSES_IN_A_ROW; count += 1) assert.equal(await visit(`http://${address}/`), 'v1')
    return true
  })
}

/** Sends new visitors at a steady rate, and describes how they were served. */
async function watchVisitors(address: string): Promise<string> {
  const begunMs = performance.now()
  const elapsedMs = () => Math.round(performance.now() - begunMs)
  const visits = await Promise.all(
    Array.from({ length: WATCHED_MS / PAUSE_MS }, async (_, index) => {
      await delay(index * PAUSE_MS)
      const sentMs = elapsedMs()
      const hasResponse = (await visit(`http://${address}/`)) === 'v1'
      return { sentMs, hasResponse, tookMs: elapsedMs() - sentMs }
    }),
  )
  const responses = visits.filter(({ hasResponse }) => hasResponse)
  return JSON.stringify({
    address,
    lost: visits.length - responses.length,
    firstResponseAtMs: Math.min(...responses.map(({ sentMs, tookMs }) => sentMs + tookMs)),
    lastLostAtMs: visits.findLast(({ hasResponse }) => !hasResponse)?.sentMs,
    lastSlowAtMs: responses.findLast(({ tookMs }) => tookMs > 1_000)?.sentMs,
    slowestMs: Math.max(...responses.map(({ tookMs }) => tookMs)),
  })
}

/** Leaves a request open that enters at m1, and that a task on m2 has read and never responds to. */
async function openLongRequest(): Promise<void> {
  await all.run(`essaim service create --quiet --name mute --constraint node.hostname==m2 \
    --label 'traefik.http.routers.mute.rule=Host("mute.example.test")' \
    --label traefik.http.services.mute.loadbalancer.server.port=80 \
    web:1 /busybox nc -ll -p 80 -e /bin/sh -c '/busybox cat >>/requests; exit'`)
  await eventually('the route', async () => (await all.try(`${ASK_MUTE} --max-time 1`)).status === CURL_TIMED_OUT)
  void all.try(`${ASK_MUTE}/long`).then(() => (isLongRequestOpen = false))
  isLongRequestOpen = true
  const read = 'essaim exec $(essaim ps --quiet --filter name=mute) /busybox cat /requests'
  await eventually('the request', async () => (await m2.run(read)).includes('GET /long'))
}

async function createService(): Promise<void> {
  await importServers([{ docker: essaim }], 'web', 1)
  const labels = [
    'routers.web.rule=PathPrefix(`/`)',
    'routers.web.middlewares=visitor',
    `middlewares.visitor.ipallowlist.sourcerange=${VISITOR}`,
    'services.web.loadbalancer.server.port=80',
  ].map((label) => `--label=traefik.http.${label}`)
  const mounts = NODE_MOUNTS.map((word) => word.replace(join(ROOT, 'node_modules'), '/opt'))
  await essaim('service', 'create', '-q', '--name=web', '--replicas=2', ...labels, ...mounts, ...SERVER_HEALTH, 'web:1')
}

before(async () => {
  all = await SystemdMachines.start('lostnode', 2)
  ;[m1, m2] = all.machines as [SystemdMachine, SystemdMachine]
  const { current } = new TestRelease(all.directory)
  await all.run(`ln -s ${PRODUCT}/bin/essaim bin/essaim
    essaim swarm init --ssh root@${m1.address} --package ${current}
    essaim node add --package ${current} root@${m2.address}`)
  await follow("Keep the visitors' addresses")
  await createService()
  all.write('haproxy.cfg', /```haproxy\n(.*?)```/s.exec(readFileSync(PAGE, 'utf8'))![1]!)
  const host = await all.network.addHost('lb', 2)
  const [file, ...args] = host.enter(['haproxy', '-n', '500', '-f', join(all.directory, 'haproxy.cfg')])
  balancer = spawn(file, args, { stdio: ['ignore', 'inherit', 'inherit'] })
})
after(async () => {
  balancer?.kill()
  await all[Symbol.asyncDispose]()
})

test("behind the balancer, an allow list sees the visitor's address", async () => {
  await untilServed(BALANCER)
  await eventually('HTTPS', async () => (await visit(`https://${BALANCER}/`)) === 'v1')
  assert.equal(await m1.run(`curl --silent --output /dev/null --write-out '%{http_code}' http://${BALANCER}/`), '403')
})

test('a plain reboot loses no request, because systemd stops essaimd before the containers', async (t) => {
  assert.notEqual(await m2.run('essaim ps --quiet --filter name=web'), '')
  using load = startLoad(all, [`http://${BALANCER}/`], 20)
  await m2.run('systemctl restart essaimd')
  assert.doesNotMatch(await m2.run(READ_LOG), /the machine is shutting down/)
  await eventually('m2 to be ready', isSecondReady)
  await m2.run('systemd-run --on-active=1 --timer-property=AccuracySec=1 reboot')
  await eventually('m2 to return', async () => m2.boots === 2 && (await isSecondReady()), TIMEOUT_MS)
  const { responses, failures, losses } = await load.stop()
  t.diagnostic(`${responses} requests got a response`)
  assert.deepEqual(failures, {}, JSON.stringify(losses))
  assert.ok(responses > 100)
  assert.match(await m2.run(READ_LOG), /the tasks have left the load balancers/)
  // The next test needs a replica on m2 again.
  for (const replicas of [1, 2]) await essaim('service', 'scale', `web=${replicas}`)
})

test('a planned reboot behind the balancer loses no request', async (t) => {
  using load = startLoad(all, [`http://${BALANCER}/`], 20)
  await essaim('node', 'reboot', 'm2')
  const { responses, failures, losses } = await load.stop()
  t.diagnostic(`${responses} requests got a response`)
  assert.deepEqual(failures, {}, JSON.stringify(losses))
  assert.equal(m2.boots, 3)
  assert.ok(responses > 100)
})

test('one node has the floating address, and gives it up when its keepalived stops', async () => {
  await essaim('load', '--input', await buildImage('keepalived'))
  cpSync(join(ROOT, 'deploy/examples/floating-address'), join(all.directory, 'floating'), { recursive: true })
  // Tests have no mirror.
  all.write('floating/Dockerfile', 'FROM keepalived:2\n')
  await follow('Use a floating address', 'floating')
  await untilServed(FLOATING)
  const holders = (await holdsAddress(m1)) ? [m1] : [m2, m1]
  for (const holder of holders) {
    const other = holder === m1 ? m2 : m1
    const container = (await holder.run('essaim ps --quiet --filter name=floating')).trim()
    await holder.run(`essaim stop ${container}`)
    await eventually('the address to move', async () => (await holdsAddress(other)) && !(await holdsAddress(holder)))
    const stoppedAt = new Date().toISOString()
    await holder.run(`essaim start ${container}`)
    const readLog = () => holder.run(`essaim logs --since ${stoppedAt} ${container} 2>&1`)
    await eventually('keepalived to return', async () => (await readLog()).includes('Entering BACKUP STATE'))
  }
  await untilServed(FLOATING)
})

test('after a power cut, visitors are served again in both ways, and requests to the lost tasks end', async (t) => {
  await essaim('service', 'scale', 'web=3')
  assert.notEqual(await m2.run('essaim ps --quiet --filter name=web'), '')
  assert.ok(await holdsAddress(m2))
  await openLongRequest()
  // Otherwise the kernel would tell the peers that the connections have ended.
  await m2.run('ip link set eth0 down')
  const cutMs = performance.now()
  assert.ok(isLongRequestOpen)
  const [, ...reports] = await Promise.all([m2.powerOff(), watchVisitors(BALANCER), watchVisitors(FLOATING)])
  for (const report of reports) t.diagnostic(report)
  await untilServed(BALANCER)
  await untilServed(FLOATING)
  await eventually('the end of the open request', () => Promise.resolve(!isLongRequestOpen))
  t.diagnostic(`the open request has ended within ${Math.round(performance.now() - cutMs)} ms`)
})
