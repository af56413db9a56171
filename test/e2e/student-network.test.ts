/** Nodes as a student has them: without anti-spoofing, as on a Mac or in WSL, and given the addresses of a slide. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, PRODUCT, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'

const FOREIGN = '192.168.99.100'
const WARNING = /WARNING: this machine does not have the address 192\.168\.99\.100/
const words = (text: string): string[] => text.split(' ')
let cluster: TestCluster
let manager: TestHost, worker: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2stud', hosts: ['m1', 'w1'], flags: ['--anti-spoofing=false'] })
  ;[manager, worker] = cluster.hosts as [TestHost, TestHost]
})
after(() => cluster[Symbol.asyncDispose]())

/** Runs Essaim's own client, and returns its warnings. */
async function essaim(host: TestHost, line: string): Promise<string> {
  const args = ['-H', `unix://${host.socket}`, ...words(line)]
  const { status, stderr } = await runCommand(join(PRODUCT, 'bin/essaim'), args)
  assert.equal(status, 0, stderr)
  return stderr
}

const readWarnings = (): Promise<string> => manager.docker('info', '--format', '{{.Warnings}}')

async function awaitBothTasks(where: string, request: () => Promise<string>): Promise<void> {
  let pages = ''
  await eventually(`both tasks ${where}`, async () => {
    pages += await request().catch(String)
    return pages.includes('on node m1') && pages.includes('on node w1')
  })
}

test('`swarm init` and `swarm join` warn of an address that the machine does not have', async () => {
  assert.match(await essaim(manager, `swarm init --advertise-addr ${FOREIGN}`), WARNING)
  assert.match(await readWarnings(), WARNING)
  await manager.docker('swarm', 'leave', '--force')

  assert.equal(await essaim(manager, `swarm init --advertise-addr ${manager.address}`), '')
  assert.doesNotMatch(await readWarnings(), WARNING)
  const joining = `swarm join --token ${await manager.docker('swarm', 'join-token', '-q', 'worker')} ${manager.address}`
  assert.match(await essaim(worker, `${joining} --data-path-addr ${FOREIGN}`), WARNING)
  await worker.docker('swarm', 'leave')
  assert.equal(await essaim(worker, joining), '')
})

test('without anti-spoofing, ports, service names and HTTP routes reach the tasks on all nodes', async () => {
  await cluster.importDemoImage('demo:1')
  await essaim(manager, 'http enable')
  await essaim(manager, 'network create --driver overlay --attachable front')
  const route = '--label traefik.enable=true --label traefik.http.routers.web.rule=Host(`web.example.org`)'
  const options = `--mode global --network front --publish 8080:80 --env NODE={{.Node.Hostname}} ${route}`
  await essaim(manager, `service create --detach --name web ${options} demo:1`)
  const client = await worker.docker(...words('run --detach --network front --publish 8000:80 demo:1'))

  for (const { name, address } of cluster.hosts) {
    await awaitBothTasks(`at the port of ${name}`, () => cluster.curl(`${address}:8080`))
    await awaitBothTasks(`at the proxy of ${name}`, () => cluster.curl(address, '--header', 'Host: web.example.org'))
  }
  const visitByName = ['exec', client, ...words('wget -q -O - http://web/')]
  await awaitBothTasks('by their name', async () => (await worker.tryDocker(...visitByName)).stdout)
  assert.match(await cluster.curl(`${worker.address}:8000`), /serves client/)
})

test('without anti-spoofing, the rules need neither `fib` nor the family `bridge`', async () => {
  for (const { host } of cluster.hosts) {
    const instructions = await host.run(['sh', '-c', 'nft --debug=netlink list ruleset 2>&1'])
    assert.match(instructions, /\[ match name addrtype /)
    assert.doesNotMatch(instructions, /\[ fib |table bridge/)
  }
})
