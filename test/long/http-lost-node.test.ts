/** docs/guides/lost-node.md, on two machines with systemd. The worker reboots, and then loses its power. */
import assert from 'node:assert/strict'
import { spawn, type ChildProcess } from 'node:child_process'
import { cpSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { buildImage } from '../apps/images.ts'
import { eventually, PRODUCT, ROOT } from '../kit/cluster.ts'
import { importServers, NODE_MOUNTS, SERVER_HEALTH } from '../kit/graceful-server.ts'
import { commandsOf } from '../kit/page.ts'
import { startLoad } from '../kit/steady-load.ts'
import { SystemdMachines, type SystemdMachine } from '../kit/systemd-machine.ts'
import { TestRelease } from '../kit/test-release.ts'

const PAGE = join(ROOT, 'docs/guides/lost-node.md')
const BALANCER = '192.0.2.2'
const FLOATING = '192.0.2.100'
const VISITOR = '192.0.2.1'
/** So many requests in a row reach every node and task that is still in use. */
const ANSWERS_IN_A_ROW = 12

let all: SystemdMachines
let m1: SystemdMachine, m2: SystemdMachine
let balancer: ChildProcess | undefined

const essaim = (...args: readonly string[]) => all.run(`essaim ${args.map((arg) => `'${arg}'`).join(' ')}`)
const follow = (heading: string, folder = '.') => all.run(`cd ${folder}; ${commandsOf(PAGE).get(heading)!.join('\n')}`)
const visit = async (url: string): Promise<string> =>
  (await all.try(`curl --silent --insecure --max-time 0.5 ${url}`)).stdout
const holdsAddress = async (machine: SystemdMachine) => (await machine.run('ip address')).includes(FLOATING)

/** Returns the time from which all requests were answered. */
async function untilServed(address: string): Promise<number> {
  return eventually(`answers from ${address}`, async () => {
    const sinceMs = performance.now()
    for (let count = 0; count < ANSWERS_IN_A_ROW; count += 1) assert.equal(await visit(`http://${address}/`), 'v1')
    return sinceMs
  })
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
  const { current } = new TestRelease(all.folder)
  await all.run(`ln -s ${PRODUCT}/bin/essaim bin/essaim
    essaim swarm init --ssh root@${m1.address} --package ${current}
    essaim node add --package ${current} root@${m2.address}`)
  await follow("Keep the visitors' addresses")
  await createService()
  all.write('haproxy.cfg', /```haproxy\n(.*?)```/s.exec(readFileSync(PAGE, 'utf8'))![1]!)
  const host = await all.network.addHost('lb', 2)
  const [file, ...args] = host.enter(['haproxy', '-n', '500', '-f', join(all.folder, 'haproxy.cfg')])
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

test('a planned reboot behind the balancer loses no request', async (t) => {
  using load = startLoad(all, [`http://${BALANCER}/`], 20)
  await essaim('node', 'reboot', 'm2')
  const { answered, failures, losses } = await load.stop()
  t.diagnostic(`${answered} requests were answered`)
  assert.deepEqual(failures, {}, JSON.stringify(losses))
  assert.equal(m2.boots, 2)
  assert.ok(answered > 100)
})

test('one node has the floating address, and gives it up when its keepalived stops', async () => {
  await essaim('load', '--input', await buildImage('keepalived'))
  cpSync(join(ROOT, 'deploy/examples/floating-address'), join(all.folder, 'floating'), { recursive: true })
  // Tests have no mirror.
  all.write('floating/Dockerfile', 'FROM keepalived:2\n')
  await follow('Use a floating address', 'floating')
  console.log(await essaim('service', 'logs', 'floating_keepalived'))
  await untilServed(FLOATING)
  const holders = (await holdsAddress(m1)) ? [m1] : [m2, m1]
  for (const holder of holders) {
    const other = holder === m1 ? m2 : m1
    await holder.run('essaim stop $(essaim ps --quiet --filter name=floating)')
    await eventually('the address to move', async () => (await holdsAddress(other)) && !(await holdsAddress(holder)))
    const readLog = () => holder.run('essaim logs $(essaim ps --quiet --filter name=floating) 2>&1')
    await eventually('the new keepalived', async () => (await readLog()).includes('Entering BACKUP STATE'))
  }
  await untilServed(FLOATING)
})

test('after a power cut, visitors are served again in both ways', async (t) => {
  await essaim('service', 'scale', 'web=3')
  assert.notEqual(await m2.run('essaim ps --quiet --filter name=web'), '')
  assert.ok(await holdsAddress(m2))
  // Otherwise the kernel would tell the peers that the connections have ended.
  await m2.run('ip link set eth0 down')
  const cutMs = performance.now()
  const measure = async (address: string) =>
    t.diagnostic(`${address} serves all requests after ${Math.round((await untilServed(address)) - cutMs)} ms`)
  await Promise.all([m2.powerOff(), measure(BALANCER), measure(FLOATING)])
})
