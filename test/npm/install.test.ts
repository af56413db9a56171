/** The programs that npm has installed from a git URL form a cluster. scripts/test-npm.sh installs them. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync, realpathSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'

const DIRECTORY = process.env['ESSAIM_TEST_INSTALLATIONS'] ?? assert.fail('run npm run test:npm')
/** By host. */
const INSTALLATIONS = {
  local: { product: 'project/node_modules/essaim', client: 'project/node_modules/.bin/essaim' },
  global: { product: 'global', client: 'global/bin/essaim' },
} as const
const installationOf = ({ name }: TestHost) => INSTALLATIONS[name as keyof typeof INSTALLATIONS]

let cluster: TestCluster

async function essaim(host: TestHost, line: string): Promise<string> {
  const args = ['--host', `unix://${host.socket}`, ...line.split(' ')]
  const { status, stdout, stderr } = await runCommand(join(DIRECTORY, installationOf(host).client), args)
  assert.equal(status, 0, `essaim ${line}: ${stdout}${stderr}`)
  return stdout.trim()
}

before(async () => {
  const product = join(DIRECTORY, INSTALLATIONS.local.product)
  cluster = await TestCluster.start({ name: 'npm', hosts: Object.keys(INSTALLATIONS), product })
  const host = cluster.host('global')
  await host.killDaemon('SIGTERM')
  host.product = join(DIRECTORY, INSTALLATIONS.global.product)
  await host.startDaemon()
})
after(() => cluster[Symbol.asyncDispose]())

test('neither installation is a checkout, or a link to one', () => {
  for (const { client } of Object.values(INSTALLATIONS)) {
    const root = join(realpathSync(join(DIRECTORY, client)), '../..')
    assert.ok(root.startsWith(DIRECTORY), root)
    assert.ok(!existsSync(join(root, 'src')))
  }
})

test('a local and a global installation form a cluster, and run a service', async () => {
  const first = cluster.host('local')
  const second = cluster.host('global')
  await essaim(first, `swarm init --advertise-addr ${first.address}`)
  const token = await essaim(first, 'swarm join-token --quiet manager')
  await essaim(second, `swarm join --advertise-addr ${second.address} --token ${token} ${first.address}:2377`)
  await cluster.importDemoImage('demo:1', [first])
  await essaim(second, 'service create --quiet --name web --mode global --publish 8080:80 demo:1')
  assert.equal(await essaim(first, 'service ls --format {{.Replicas}}'), '2/2')
  for (const { address } of cluster.hosts)
    await eventually(`a response from ${address}`, () => cluster.curl(`http://${address}:8080/`, '--fail'))
})

test('the programs in their sandboxes find the native modules', async () => {
  for (const host of cluster.hosts) {
    const copy = join(host.host.stateDir, 'copy')
    await essaim(host, `cp ${await essaim(host, 'ps --quiet')}:/etc/hostname ${copy}`)
    assert.notEqual(readFileSync(copy, 'utf8'), '')
  }
})
